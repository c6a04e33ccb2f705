"""Predicts whether LXC would accept a container's ``lxc.*`` lines on this node."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Iterator, Sequence
from functools import partial
from pathlib import PurePosixPath
from tempfile import NamedTemporaryFile
from typing import Final

from quorate.config.keyvalue import KeyValues
from quorate.config.lines import encode
from quorate.guests.core.errors import GuestError
from quorate.guests.core.start_check import Checklist, UndecidedError
from quorate.guests.core.start_probe import Probe
from quorate.guests.lxc.config.idmap import RAW_KEYS as ID_MAP_KEYS, IdMap, id_map
from quorate.guests.lxc.config.lxc_config import raw_lines
from quorate.guests.lxc.run import cgroups, cpusets
from quorate.guests.lxc.run.prerequisites import apparmor_version
from quorate.guests.lxc.run.runtime import is_running
from quorate.node.host import Host

_LXC_INFO: Final = "/usr/bin/lxc-info"
_PROFILES: Final = "/sys/kernel/security/apparmor/profiles"
_FILES: Final = ("lxc.include", "lxc.seccomp.profile", "lxc.mount.fstab")
_HOOKS: Final = re.compile(
    r"lxc\.(hook\.(pre-start|pre-mount|mount|autodev|start-host)|net\.\d+\.script\.up)"
)
"""Those that run a program of the node before the container's init."""
_EARLY_HOOKS: Final = ("lxc.hook.pre-start", "lxc.hook.pre-mount")
_PROGRAM: Final = re.compile(r"""(["']?)(/[\w/.+@-]+)\1(?:$|[\s;&])""")
"""A hook is a shell command. This matches its first word, unless the shell would expand that."""
_DEVICE: Final = re.compile(r"""\s(/dev/[\w/.:-]+)(?=$|[\s;"'])""")


def check_raw_lines(probe: Probe, checks: Checklist, vmid: int, section: KeyValues) -> None:
    """Check that the node has what the lines name, and that LXC's parser accepts them."""
    host, lines = probe.host, raw_lines(section)
    has_hook = any(key in _EARLY_HOOKS for key, _ in lines)
    for key, value in lines:
        with checks.step(key, f"'{key}': "):
            if (missing := _missing(host, vmid, key, value)) is not None:
                text = f"{missing} does not exist on node '{host.node}'"
                if has_hook and key not in (*_EARLY_HOOKS, *_FILES):
                    raise UndecidedError(f"{text}, unless the container's LXC hook creates it")
                raise GuestError(text)
            if _HOOKS.fullmatch(key):
                _check_hook(host, value)
            elif key == "lxc.mount.entry" and (source := _required_path(vmid, key, value)):
                _check_source(host, id_map(section), source, value.split()[3].split(","))
            elif key == "lxc.cgroup2.cpuset.cpus":
                _check_cpus(host, value)
    # These are translated, or valid only after the generated lines
    skipped = (
        *ID_MAP_KEYS,
        "lxc.net.",
        *(each.key for each in checks.blockers if each.key.startswith("lxc.")),
    )
    with checks.step():
        for key in _rejected(probe, tuple(line for line in lines if not line[0].startswith(skipped))):
            checks.block(key, f"LXC does not accept its line '{key}': correct or remove it")


def _missing(host: Host, vmid: int, key: str, value: str) -> str | None:
    at = host.settings.at
    if re.fullmatch(r"lxc\.net\.\d+\.link", key) and value and not is_running(host.settings, vmid):
        return None if at(f"/sys/class/net/{value}").exists() else f"the interface '{value}'"
    if key == "lxc.apparmor.profile" and value not in ("", "generated", "unconfined", "unchanged"):
        is_known = (
            apparmor_version(host.settings) is None or f"\n{value} (" in f"\n{at(_PROFILES).read_text()}"
        )
        return None if is_known else f"the profile '{value}'"
    if value and (match := re.match(r"lxc\.cgroup2\.(?!devices\.|cgroup\.)(\w+)\.", key)):
        return None if match[1] in cgroups.controllers(host.settings) else f"the controller '{match[1]}'"
    path = _required_path(vmid, key, value)
    return f"'{path}'" if path and not at(path).exists() else None


def _required_path(vmid: int, key: str, value: str) -> str | None:
    """Return the path on the node that a line needs, unless the start creates it."""
    path = ""
    if key in _FILES:
        path = value
    elif _HOOKS.fullmatch(key) and (program := _PROGRAM.match(value)):
        path = program[2]
    elif key == "lxc.console.logfile":
        path = value.rpartition("/")[0]
    elif value and key.startswith("lxc.sysctl.") and not re.search(r"\.(conf|neigh)\.", key):  # of its NICs
        path = "/proc/sys/" + key.removeprefix("lxc.sysctl.").replace(".", "/")
    elif (
        key == "lxc.mount.entry"
        and len(fields := value.split()) > 3
        and "optional" not in fields[3].split(",")
    ):
        path = re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), fields[0])
    is_generated = re.fullmatch(rf"/var/lib/lxc/{vmid}(/config|/rules\.seccomp|/rootfs(/.*)?)?/?", path)
    return path if re.match("/(?!/)", path) and not is_generated else None


def _check_hook(host: Host, command: str) -> None:
    at, program = host.settings.at, _PROGRAM.match(command)
    if program and at(program[2]).exists() and not os.access(at(program[2]), os.X_OK):
        raise GuestError(f"'{program[2]}' is not executable on node '{host.node}'")
    for device in _DEVICE.findall(command):
        if not at(device).exists():
            raise UndecidedError(f"the hook names '{device}', which does not exist on node '{host.node}'")


def _check_source(host: Host, ids: IdMap, source: str, options: Sequence[str]) -> None:
    """Neither doubt is certain: the target may exist already, and an ACL or a server may grant access."""
    unfit = "create=file" if host.settings.at(source).is_dir() else "create=dir"
    if unfit in options and {"bind", "rbind"}.intersection(options):
        raise UndecidedError(f"'{unfit}' does not match the type of '{source}' on node '{host.node}'")
    for parent in PurePosixPath(source).parents[:-1] if ids else ():
        status = host.settings.at(str(parent)).stat()
        owners = {"u": status.st_uid, "g": status.st_gid}
        is_mapped = any(0 <= owners[each.kind] - each.host < each.length for each in ids.ranges)
        if not (is_mapped or status.st_mode & stat.S_IXOTH):
            raise UndecidedError(
                f"the mode of '{parent}' on node '{host.node}' keeps the container out: use 'mpN' instead"
            )


def _check_cpus(host: Host, listing: str) -> None:
    """The kernel accepts a CPU that is offline or could be plugged in."""
    if re.fullmatch("[0-9,-]+", listing) and (
        absent := cpusets.parse_cpus(listing) - cgroups.node_cpus(host.settings)
    ):
        raise UndecidedError(f"node '{host.node}' has no CPU {min(absent)}")


def _rejected(probe: Probe, lines: tuple[tuple[str, str], ...]) -> Iterator[str]:
    """Ask LXC's own parser, since the valid keys depend on its version."""

    def is_accepted(*tried: tuple[str, str]) -> bool:
        return probe.once(tried, partial(_is_accepted, probe.host, tried))

    if lines and probe.host.settings.at(_LXC_INFO).exists() and not is_accepted(*lines):
        yield from dict.fromkeys(line[0] for line in lines if not is_accepted(line))


def _is_accepted(host: Host, lines: Sequence[tuple[str, str]]) -> bool:
    with NamedTemporaryFile("wb", buffering=0) as file:
        file.write(encode("".join(f"{key} = {value}\n" for key, value in lines)))
        argv = [_LXC_INFO, "--name", "quorate-check", "--rcfile", file.name, "--state"]
        return "Failed to load rcfile" not in host.run(argv, check=False).stderr
