"""Finds what would keep this node's containers from starting or from being confined. Changes nothing."""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Final

from quorate.config.guest import DIRECTORIES, GuestFile, is_true
from quorate.config.keyvalue import KeyValues
from quorate.config.lines import decode, encode
from quorate.doctor.problems import Kind, Trouble
from quorate.guests.core.errors import GuestError
from quorate.guests.lxc.config import options
from quorate.guests.lxc.config.idmap import RAW_KEYS as ID_MAP_KEYS, IdMap, id_map
from quorate.guests.lxc.config.lxc_config import NodeFacts, generate, raw_lines
from quorate.guests.lxc.run import cgroups, network, prerequisites, stage
from quorate.guests.lxc.run.runtime import running_containers
from quorate.node.host import Host

_LXC_INFO: Final = "/usr/bin/lxc-info"


def check_containers(host: Host) -> list[Trouble]:
    """Return the problems for ``pvecm doctor``; none on a node without containers. Raises OSError."""
    sections = dict(local_configs(host))
    running = running_containers(host.settings)
    troubles = [
        Trouble(Kind.CT_STRAY, f"CT {vmid}", (f"pct stop {vmid} --skiplock 1",), f"guest/{vmid}")
        for vmid in sorted(running - sections.keys())
    ]
    sections = {vmid: each for vmid, each in sections.items() if not is_true(each.values.get("template"))}
    maps: dict[IdMap, list[int]] = {}
    for vmid, section in sections.items():
        with suppress(ValueError):  # reported below
            maps.setdefault(id_map(section), []).append(vmid)
        for problem in _start_problems(host, vmid, section):
            troubles.append(
                Trouble(
                    Kind.CT_CANNOT_START, f"CT {vmid}: {problem}", (f"pct config {vmid}",), f"guest/{vmid}"
                )
            )
    for ids, vmids in maps.items():
        for problem in prerequisites.node_problems(host.settings, ids):
            evidence = f"CT {', '.join(map(str, vmids))}: {problem}"
            troubles.append(
                Trouble(Kind.CT_CANNOT_START, evidence, tuple(re.findall(r"run '(.+)'", problem)))
            )
    troubles += _shared_ids(host, list(maps))
    if running & sections.keys():
        troubles += _missing_confinement(host)
    return troubles


def config_findings(vmid: int, section: KeyValues) -> list[str]:
    """Return the warnings that a start would give on any node. Raises ValueError if it would be refused."""
    conf = section.values
    if options.ROOTFS not in conf:
        raise ValueError(f"the container has no '{options.ROOTFS}'")
    list(options.mount_points(conf))
    list(options.devices(conf))
    complete_node = NodeFacts(
        directory="",
        stage="",
        helper="",
        includes=frozenset(),
        controllers=frozenset(("memory", "cpu")),
        apparmor=3,
        cpus="0",
        links=dict.fromkeys(options.NICS, ""),
    )
    return generate(vmid, section, complete_node).warnings


def local_configs(host: Host) -> Iterator[tuple[int, KeyValues]]:
    """Yield VMID and current section of this node's containers. Raises OSError."""
    for path in sorted((host.settings.mountpoint / "nodes" / host.node / DIRECTORIES["lxc"]).glob("*.conf")):
        if path.stem.isdecimal():
            with suppress(FileNotFoundError):  # it has just migrated
                yield int(path.stem), GuestFile(decode(path.read_bytes()), int(path.stem)).current


def _start_problems(host: Host, vmid: int, section: KeyValues) -> Iterator[str]:
    conf, settings = section.values, host.settings
    if conf.get("lock") in ("create", "destroyed"):
        return
    try:
        config_findings(vmid, section)
    except ValueError as err:
        yield str(err)
        return
    yield from _rejected_lines(host, section)
    checks: list[Callable[[], object]] = [partial(cgroups.controllers, settings)]
    checks += (partial(network.check_nic, host, vmid, nic) for nic in options.nics(conf))
    checks += (partial(stage.describe_device, settings, Path(), device) for device in options.devices(conf))
    if "env" in options.section_values(section):
        checks.append(partial(prerequisites.static_busybox, settings))
    for check in checks:
        try:
            check()
        except GuestError as err:
            yield str(err)


def _rejected_lines(host: Host, section: KeyValues) -> Iterator[str]:
    """Ask LXC's own parser, since the valid keys depend on its version."""
    # These are translated, or valid only after the generated lines
    lines = [line for line in raw_lines(section) if not line[0].startswith((*ID_MAP_KEYS, "lxc.net."))]
    if lines and host.settings.at(_LXC_INFO).exists() and not _is_accepted(host, lines):
        for key in dict.fromkeys(line[0] for line in lines if not _is_accepted(host, [line])):
            yield f"LXC does not accept its line '{key}': correct or remove it"


def _is_accepted(host: Host, lines: list[tuple[str, str]]) -> bool:
    with NamedTemporaryFile("wb", buffering=0) as file:
        file.write(encode("".join(f"{key} = {value}\n" for key, value in lines)))
        argv = [_LXC_INFO, "--name", "quorate-check", "--rcfile", file.name, "--state"]
        return "Failed to load rcfile" not in host.run(argv, check=False).stderr


def _shared_ids(host: Host, maps: list[IdMap]) -> Iterator[Trouble]:
    """Debian gives its first user the very range that containers use by default."""
    for kind in "ug":
        ranges = [entry for ids in maps for entry in ids.ranges if entry.kind == kind]
        text = ""
        with suppress(FileNotFoundError):
            text = host.settings.at(f"/etc/sub{kind}id").read_text(errors="replace")
        for user, start, length in re.findall(r"(?m)^([\w.-]+):([0-9]+):([0-9]+)\s*$", text):
            first, last = int(start), int(start) + int(length) - 1
            if user not in ("root", "0") and any(
                r.host <= last and first < r.host + r.length for r in ranges
            ):
                command = (
                    f"usermod --del-sub{kind}ids {first}-{last} {user}  # unless it runs rootless containers"
                )
                yield Trouble(Kind.CT_SHARED_IDS, f"/etc/sub{kind}id: {user}:{start}:{length}", (command,))


def _missing_confinement(host: Host) -> Iterator[Trouble]:
    settings = host.settings
    if prerequisites.apparmor_version(settings) is None:
        yield Trouble(Kind.CT_UNCONFINED, "the kernel has AppArmor disabled", ("cat /proc/cmdline",))
    with suppress(GuestError):  # reported for each container
        if "memory" not in cgroups.controllers(settings):
            yield Trouble(Kind.CT_UNCONFINED, "the kernel has no memory controller", ("cat /proc/cmdline",))
    if not prerequisites.has_lxcfs(settings):
        commands = ("apt install lxcfs", "systemctl start lxcfs  # then reboot the containers")
        yield Trouble(Kind.CT_UNCONFINED, "lxcfs is not running", commands)
