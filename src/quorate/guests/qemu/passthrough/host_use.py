"""Finds out whether the node or a running VM depends on a device, before it is taken from its driver.

Unbinding a driver removes its disks and network interfaces at once, as if they were unplugged.
"""

from __future__ import annotations

import errno
import os
import re
import stat
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Final

from quorate.base.mounttable import unescaped
from quorate.base.process.commands import CommandError
from quorate.guests.qemu.run.runtime import running_machines
from quorate.node.host import Host
from quorate.node.sysfs import DeviceError, link_name, read_attribute

IP_TIMEOUT: Final = 10.0
_NVME_PATH: Final = re.compile(r"(nvme\d+)c\d+(n\d+)")
"""With native multipath only this hidden device is below the controller; the disk is a virtual one."""


class HostUse:
    """A view of the node for one VM's start; it reads each table at most once."""

    def __init__(self, host: Host, vmid: int) -> None:
        self._host = host
        self._at = host.settings.at
        self._vmid = vmid

    def uses(self, device: Path) -> list[str]:
        """Describe what depends on the device in this sysfs directory. Raises DeviceError."""
        found = [use for disk in self._disks(device) if (use := self._disk_use(disk))]
        found += [use for nic in self._below("net", device) if (use := self._nic_use(nic))]
        if read_attribute(device / "sriov_numvfs") not in ("", "0"):
            found.append("it has SR-IOV virtual functions")
        return found

    def vm_with(self, file: str) -> int | None:
        """Return another VM whose QEMU has this device file open."""
        return self._open_files.get(file)

    def _below(self, subsystem: str, device: Path) -> Iterator[Path]:
        for link in sorted(self._at(f"/sys/class/{subsystem}").glob("*")):
            if link.resolve().is_relative_to(device):
                yield link

    def _disks(self, device: Path) -> Iterator[Path]:
        """Yield disks and partitions; partitions first, whose use says more."""
        for link in reversed(list(self._below("block", device))):
            if match := _NVME_PATH.fullmatch(link.name):
                yield from sorted(link.parent.glob(f"{match[1]}{match[2]}p*"))
                yield link.with_name(match[1] + match[2])
            else:
                yield link

    def _disk_use(self, disk: Path) -> str | None:
        file = f"/dev/{disk.name}"
        if mountpoint := self._mounts.get(read_attribute(disk / "dev")) or self._mounts.get(file):
            return f"{file} is mounted at '{mountpoint}'"
        if holders := [read_attribute(path / "dm/name") or path.name for path in disk.glob("holders/*")]:
            return f"{file} is part of the active LVM, RAID or device-mapper volume '{min(holders)}'"
        if (vmid := self.vm_with(file)) is not None:
            return f"{file} is a disk of VM {vmid}"
        if _is_held(self._at(file)):
            return f"{file} is busy (a file system, swap, ZFS or Ceph)"
        return None

    def _nic_use(self, nic: Path) -> str | None:
        if uppers := [path.name.removeprefix("upper_") for path in nic.glob("upper_*")]:
            return f"network interface {nic.name} carries {min(uppers)}"
        if master := link_name(nic / "master"):
            return f"network interface {nic.name} carries {master}"
        try:
            argv = ["ip", "-oneline", "address", "show", "dev", nic.name, "up", "scope", "global"]
            words = self._host.run(argv, timeout=IP_TIMEOUT).stdout.split()
        except CommandError as err:
            raise DeviceError(f"unable to check whether the node uses {nic.name}: {err}") from err
        return f"network interface {nic.name} has the address {words[3]}" if words else None

    @cached_property
    def _mounts(self) -> dict[str, str]:
        """Mount points by device number, and by source: btrfs reports a number of its own."""
        mounts: dict[str, str] = {}
        for line in read_attribute(self._at("/proc/self/mountinfo")).splitlines():
            fields, _, filesystem = (part.split(" ") for part in line.partition(" - "))
            for key in (fields[2], unescaped(filesystem[1])):
                mounts.setdefault(key, unescaped(fields[4]))
        return mounts

    @cached_property
    def _open_files(self) -> dict[str, int]:
        files = {}
        for vmid, pid in running_machines(self._host.settings):
            with suppress(OSError):  # it has just exited
                for descriptor in self._at(f"/proc/{pid}/fd").iterdir() if vmid != self._vmid else ():
                    with suppress(OSError):
                        files[str(descriptor.readlink())] = vmid
        return files


def _is_held(file: Path) -> bool:
    """Return whether the kernel or a program has the block device exclusively."""
    try:
        if stat.S_ISBLK(file.stat().st_mode):
            os.close(os.open(file, os.O_RDONLY | os.O_EXCL | os.O_NONBLOCK | os.O_CLOEXEC))
    except OSError as err:
        if err.errno == errno.EBUSY:
            return True
        if err.errno not in (errno.ENOENT, errno.ENXIO, errno.ENODEV, errno.ENOMEDIUM):
            raise DeviceError(f"unable to check whether the node uses '{file}': {err.strerror}") from err
    return False
