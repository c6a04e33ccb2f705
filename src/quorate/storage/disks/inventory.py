"""Decides whether a disk may be overwritten.

    with disk_lock(host):
        device = check_unused(host, "/dev/sdb")
        ...  # write to device.path

Everything raises StorageError.
"""

from __future__ import annotations

import errno
import json
import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

from quorate.base.lock import LockTimeoutError, file_lock
from quorate.node.host import Host
from quorate.storage.disks.claims import Claims, read_claims
from quorate.storage.disks.devices import Device, find_device, read_devices
from quorate.storage.names import StorageError
from quorate.storage.tools import run_tool

LOCK_FILE: Final = "/run/lock/pve-diskmanage.lck"
LOCK_TIMEOUT: Final = 600.0
"""Seconds to wait for another task, which may be formatting a large disk."""
MAX_NAMED: Final = 5
"""Devices that a message lists; a thin pool can have thousands."""

_SIGNATURES: Final = {
    "LVM2_member": "is an LVM physical volume",
    "zfs_member": "is a member of a ZFS pool",
    "ceph_bluestore": "holds a Ceph OSD",
    "linux_raid_member": "is a member of an MD array",
    **dict.fromkeys(("gpt", "PMBR", "dos"), "has a partition table"),
}
_TABLES: Final = ("gpt", "PMBR", "dos")


class DiskInUseError(StorageError):
    """A device is in use or holds data."""

    def __init__(self, path: str, reasons: list[str], advice: str = "") -> None:
        super().__init__(f"device '{path}' is already in use: {'; '.join(dict.fromkeys(reasons))}{advice}")


@contextmanager
def disk_lock(host: Host) -> Iterator[None]:
    """Hold the node's lock for disk changes, from the check until the disk is written. Not reentrant."""
    with ExitStack() as stack:
        try:
            stack.enter_context(
                file_lock(
                    host.settings.at(LOCK_FILE),
                    LOCK_TIMEOUT,
                    mode=0o600,
                    clock=host.clock,
                    waiting=lambda: host.out.line("waiting for another task that changes this node's disks"),
                )
            )
        except (LockTimeoutError, OSError) as err:
            raise StorageError(f"unable to lock this node's disks: {err}") from err
        yield


def check_unused(host: Host, device: str) -> Device:
    """Return a disk or partition that nothing uses and that holds no data; otherwise raise DiskInUseError.

    A partition table without partitions is no data, but LVM refuses such a disk: call `wipe.erase` first.
    """
    found = check_idle(host, device)
    reasons = [f"it has partitions ({_names(found.partitions)})"] if found.partitions else []
    # udev's database can be out of date, so the disk itself is probed
    for signature in read_signatures(found):
        if signature not in _TABLES:
            reasons.append(f"it {_SIGNATURES.get(signature, f'has a signature of type {signature}')}")
        elif not found.partitions and _table_has_entries(found):
            reasons.append("it has partitions that the kernel does not show")
    if reasons:
        wipe = f"pvesh set /nodes/{host.node}/disks/wipedisk --disk {found.path}"
        raise DiskInUseError(device, reasons, f". If its data is no longer needed, erase it with '{wipe}'")
    return found


def check_idle(host: Host, device: str) -> Device:
    """Return a device that nothing uses, though it may hold data; otherwise raise DiskInUseError."""
    devices = read_devices()
    found = find_device(device, devices)
    reasons = list(users_of(found, read_claims(host, devices)))
    if not reasons and _is_held(found):
        parts = (found, *found.partitions)
        pools = [part.label for part in parts if part.signature == "zfs_member"]
        held = "the kernel or a program has opened it exclusively"
        reasons = [f"it is a member of the ZFS pool '{pools[0]}'" if pools else held]
    if reasons:
        raise DiskInUseError(device, reasons)
    if found.read_only:
        raise StorageError(f"device '{device}' is read-only")
    return found


def users_of(device: Device, claims: Claims) -> Iterator[str]:
    """Yield what uses a device now, as phrases for a message. No I/O."""
    if device.is_guest_volume:
        yield "it is a guest's volume"
    for vmid, key in claims.guests_on(device):
        yield f"it is passed through to guest {vmid} ({key})"
    for osd, _ in claims.osds_on(device):
        yield f"it belongs to Ceph's osd.{osd}"
    for part in (device, *device.descendants()):
        subject = "it" if part is device else part.path
        for mountpoint in part.mountpoints[:1]:
            yield f"{subject} is " + ("active swap" if mountpoint == "[SWAP]" else f"mounted at {mountpoint}")
    for part in (device, *device.partitions):
        if part.holders:
            role = f"{_SIGNATURES[part.signature]} and " if part.signature in _SIGNATURES else ""
            yield f"{'it' if part is device else part.path} {role}is held by {_names(part.holders)}"


def read_signatures(device: Device) -> list[str]:
    """Probe a device for file systems, partition tables and other signatures, and return their types."""
    what = f"unable to read device '{device.path}'"
    _check_readable(device, what)
    text = run_tool(["wipefs", "--no-act", "--json", "--output", "TYPE", device.path], what).stdout
    try:
        rows = json.loads(text)["signatures"] if text.strip() else []
        return list(dict.fromkeys(str(row["type"]) for row in rows))
    except (ValueError, KeyError, TypeError) as err:
        raise StorageError(f"{what}: invalid output of 'wipefs': {text[:60]!r}") from err


def _check_readable(device: Device, what: str) -> None:
    """wipefs reports no signature, and no error, for a disk that it cannot read."""
    run_tool(["dd", f"if={device.path}", "of=/dev/null", "bs=64K", "count=1", "iflag=direct"], what)


def _table_has_entries(device: Device) -> bool:
    """Return True unless the partition table is provably empty."""
    what = f"unable to read the partition table of '{device.path}'"
    result = run_tool(["sfdisk", "--json", device.path], what, accept=(0, 1))
    try:
        # sfdisk may print warnings before the JSON document
        table = json.loads(result.stdout[result.stdout.index("{") :])["partitiontable"]
    except (ValueError, KeyError):
        return True
    return bool(table.get("partitions"))


def _is_held(device: Device) -> bool:
    """Detect ZFS, mounts in other namespaces and the like. For a disk this includes its partitions."""
    try:
        os.close(os.open(device.path, os.O_RDONLY | os.O_EXCL | os.O_NONBLOCK | os.O_CLOEXEC))
    except OSError as err:
        if err.errno == errno.EBUSY:
            return True
        raise StorageError(f"unable to open device '{device.path}': {err.strerror}") from err
    return False


def _names(devices: list[Device]) -> str:
    more = f" and {len(devices) - MAX_NAMED} more" if len(devices) > MAX_NAMED else ""
    return ", ".join(device.path for device in devices[:MAX_NAMED]) + more
