"""Predicts whether LXC would accept a container's ``lxc.*`` lines on this node."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator, Sequence
from functools import partial
from tempfile import NamedTemporaryFile
from typing import Final

from quorate.config.keyvalue import KeyValues
from quorate.config.lines import encode
from quorate.guests.core.errors import GuestError
from quorate.guests.core.start_check import Checklist, UndecidedError
from quorate.guests.core.start_probe import Probe
from quorate.guests.lxc.config.idmap import RAW_KEYS as ID_MAP_KEYS
from quorate.guests.lxc.config.lxc_config import raw_lines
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
    at, path = host.settings.at, ""
    if re.fullmatch(r"lxc\.net\.\d+\.link", key) and value and not is_running(host.settings, vmid):
        return None if at(f"/sys/class/net/{value}").exists() else f"the interface '{value}'"
    if key == "lxc.apparmor.profile" and value not in ("", "generated", "unconfined", "unchanged"):
        is_known = (
            apparmor_version(host.settings) is None or f"\n{value} (" in f"\n{at(_PROFILES).read_text()}"
        )
        return None if is_known else f"the profile '{value}'"
    if key in _FILES:
        path = value
    elif _HOOKS.fullmatch(key) and value:
        path = next(shlex.shlex(value, posix=True, punctuation_chars=True), "")
    elif (
        key == "lxc.mount.entry"
        and len(fields := value.split()) > 3
        and "optional" not in fields[3].split(",")
    ):
        path = re.sub(r"\\([0-7]{3})", lambda match: chr(int(match[1], 8)), fields[0])
    is_local = path.startswith("/") and not path.startswith(("//", f"/var/lib/lxc/{vmid}/"))
    return f"'{path}'" if is_local and not at(path).exists() else None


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
