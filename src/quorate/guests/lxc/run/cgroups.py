"""Reads and changes the cgroups of this node's containers."""

from __future__ import annotations

import errno
from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.base.settings import Settings
from quorate.guests.core.errors import GuestError
from quorate.guests.lxc.run.cpusets import Claim, balance, cpus_text, parse_cpus
from quorate.node.host import Host

ROOT: Final = "/sys/fs/cgroup"
KILL_TIMEOUT: Final = 60.0
"""Seconds; a process with much memory, or in slow I/O, takes a while to exit."""
POLL_INTERVAL: Final = 0.02


def limits_group(settings: Settings, vmid: int) -> Path:
    """Return the cgroup with the container's limits. Its processes see only ``ns`` below it."""
    return settings.at(f"{ROOT}/lxc/{vmid}")


def controllers(settings: Settings) -> frozenset[str]:
    """Return the node's cgroup controllers. Raises GuestError."""
    try:
        return frozenset(settings.at(f"{ROOT}/cgroup.controllers").read_text().split())
    except FileNotFoundError:
        raise GuestError(
            "containers need cgroup v2: boot the node without 'systemd.unified_cgroup_hierarchy=0'"
        ) from None


def write_values(settings: Settings, vmid: int, values: Mapping[str, str]) -> list[str]:
    """Write files of a running container's cgroup; return those that the kernel lacks. Raises GuestError."""
    group, missing = limits_group(settings, vmid), []
    for name, value in values.items():
        try:
            if (group / name).exists():
                (group / name).write_text(value)
            else:
                missing.append(name)
        except OSError as err:
            raise GuestError(f"unable to set {name} to '{value}': {err.strerror}") from err
    return missing


def node_cpus(settings: Settings) -> frozenset[int]:
    """Return the CPUs that containers may use; none without the cpuset controller."""
    for group in ("/lxc", ""):
        with suppress(FileNotFoundError):
            return parse_cpus(settings.at(f"{ROOT}{group}/cpuset.cpus.effective").read_text())
    return frozenset()


def assigned_cpus(settings: Settings) -> dict[int, frozenset[int]]:
    """Return the cpuset of each running container; empty for one that may use all CPUs."""
    return dict(_read_cpusets(settings))


def choose_cpus(settings: Settings, vmid: int, cores: int) -> str:
    """Return the least used CPUs for a container, preferring those it has; empty without the controller."""
    assigned = assigned_cpus(settings)
    claims = {other: Claim(cpus, None) for other, cpus in assigned.items()}
    claims[vmid] = Claim(assigned.get(vmid, frozenset()), cores)
    return cpus_text(balance(node_cpus(settings), claims)[vmid])


def rebalance(settings: Settings, cores: Mapping[int, int]) -> None:
    """Spread the running containers that have ``cores`` (by VMID) evenly over the CPUs."""
    assigned = assigned_cpus(settings)
    claims = {vmid: Claim(cpus, cores.get(vmid)) for vmid, cpus in assigned.items()}
    for vmid, cpus in balance(node_cpus(settings), claims).items():
        if cpus and cpus != assigned[vmid]:
            with suppress(FileNotFoundError):  # it has just stopped
                (limits_group(settings, vmid) / "cpuset.cpus").write_text(cpus_text(cpus))


def kill_processes(settings: Settings, vmid: int) -> None:
    """Send SIGKILL to all processes of a container, also frozen ones."""
    with suppress(OSError):  # it has no cgroup any more
        if (switch := limits_group(settings, vmid) / "cgroup.kill").exists():
            switch.write_text("1")


def remove_leftovers(host: Host, vmid: int) -> None:
    """Remove the cgroups that a killed LXC left, with their processes. Raises GuestError."""
    deadline = host.clock.monotonic() + KILL_TIMEOUT
    kill_processes(host.settings, vmid)
    for group in (limits_group(host.settings, vmid), host.settings.at(f"{ROOT}/lxc.monitor/{vmid}")):
        while not _remove_tree(group):
            if host.clock.monotonic() > deadline:
                raise GuestError(f"processes in '{group}' do not exit: check that the storage responds")
            host.clock.sleep(POLL_INTERVAL)


def _read_cpusets(settings: Settings) -> Iterator[tuple[int, frozenset[int]]]:
    for path in sorted(settings.at(f"{ROOT}/lxc").glob("[1-9]*/cpuset.cpus")):
        with suppress(OSError, ValueError):  # it has just stopped, or is not ours
            yield int(path.parent.name), parse_cpus(path.read_text())


def _remove_tree(group: Path) -> bool:
    """Return False while it has processes. No recursion: the container chooses the depth."""
    found = [group]
    for directory in found:
        with suppress(FileNotFoundError):
            found.extend(path for path in directory.iterdir() if path.is_dir())
    for directory in reversed(found):
        try:
            directory.rmdir()
        except OSError as err:
            if err.errno == errno.EBUSY:
                return False
            if err.errno != errno.ENOENT:
                raise GuestError(f"unable to remove the cgroup '{directory}': {err.strerror}") from err
    return True
