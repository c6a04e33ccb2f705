"""Erases disks and writes partition tables. Callers hold `inventory.disk_lock` and have checked the disk."""

from __future__ import annotations

from typing import Final

from quorate.storage.disks.devices import Device, find_device
from quorate.storage.disks.inventory import read_signatures
from quorate.storage.names import StorageError
from quorate.storage.tools import run_tool

ZEROED_BYTES: Final = 16 << 20
"""At the start of a device: LVM's metadata and the labels of Ceph and ZFS, beyond their signatures."""
SETTLE_SECONDS: Final = 30
LINUX_DATA: Final = "0FC63DAF-8483-4772-8E79-3D69D8477DE4"


def erase(device: Device) -> None:
    """Remove all signatures from a device and its partitions. Most of the data stays readable."""
    what = f"unable to wipe '{device.path}'"
    for part in (*device.partitions, device):
        # Without --force, wipefs keeps a partition table that is nested in a partition
        run_tool(["wipefs", "--all", "--force", part.path], what)
        count = f"count={min(part.size, ZEROED_BYTES)}"
        zero = ["dd", "if=/dev/zero", f"of={part.path}", "bs=1M", count, "iflag=count_bytes"]
        run_tool([*zero, "conv=fsync,nocreat"], what)
    if device.partitions:
        settle()  # udev has the partitions open while it probes them
        # It fails if udev has already made the kernel read the table again
        run_tool(["partx", "--delete", device.path], what, accept=(0, 1))
        if find_device(device.path).partitions:
            raise StorageError(f"{what}: the kernel still has its partitions; try again")
    settle()
    if left := read_signatures(device):
        raise StorageError(f"{what}: it still has signatures of type {', '.join(left)}")


def write_gpt(device: Device, uuid: str | None = None) -> None:
    """Write an empty GPT."""
    _partition(device, "label: gpt\n" + (f"label-id: {uuid}\n" if uuid else ""))


def create_partition(device: Device) -> Device:
    """Write a GPT with one partition for the whole disk, and return the partition."""
    _partition(device, f"label: gpt\ntype={LINUX_DATA}\n")
    if not find_device(device.path).partitions:  # a loop device does not scan its table by itself
        run_tool(["partx", "--add", device.path], f"unable to partition '{device.path}'")
        settle()
    partitions = find_device(device.path).partitions
    if len(partitions) != 1:
        raise StorageError(f"unable to partition '{device.path}': the kernel does not show the new partition")
    return partitions[0]


def settle() -> None:
    """Wait for udev. Its queue may be stuck on another disk, so a timeout is no error."""
    argv = ["udevadm", "settle", f"--timeout={SETTLE_SECONDS}"]
    run_tool(argv, "unable to wait for udev", accept=(0, 1))


def _partition(device: Device, script: str) -> None:
    argv = ["sfdisk", "--quiet", "--lock", "--wipe", "always", "--wipe-partitions", "always", device.path]
    run_tool(argv, f"unable to partition '{device.path}'", stdin=script)
    settle()
