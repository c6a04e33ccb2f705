"""Makes datasets accessible on this node: the device of a zvol, the mount of a file system."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.base.mounttable import unescaped
from quorate.base.waiting import wait_until
from quorate.node.host import Host
from quorate.storage.backends.zfs import datasets as zfs
from quorate.storage.device_users import is_in_use
from quorate.storage.names import StorageError
from quorate.storage.stall import POLL_INTERVAL, BackgroundSteps
from quorate.storage.tools import TIMEOUT, run_tool

DEVICE_TIMEOUT: Final = 300.0
"""Seconds for udev to create a link; after an import, it probes every zvol of the pool."""
SETTLE_TIMEOUT: Final = 10
"""Seconds for udev to finish probing, before a device counts as open."""

_NAME_LENGTH: Final = 256
_BLKZNAME: Final = 0x8100127D


def device_path(dataset: str) -> Path:
    return Path("/dev/zvol", dataset.replace(" ", "+"))  # as udev spells it


def has_device(dataset: str) -> bool:
    """Return whether the zvol's link exists and leads to this zvol.

    udev updates the links late and device numbers are reused, so a link can lead to another guest's disk.
    """
    names: list[bytes] = []

    def query() -> Iterator[None]:
        fd = os.open(device_path(dataset), os.O_RDONLY)
        try:
            names.append(fcntl.ioctl(fd, _BLKZNAME, bytes(_NAME_LENGTH)).partition(b"\0")[0])
        finally:
            os.close(fd)
        yield

    with suppress(OSError):
        BackgroundSteps(query()).wait(f"opening '{device_path(dataset)}'", TIMEOUT)
    return names == [dataset.encode()]


def wait_for_device(host: Host, dataset: str, what: str) -> None:
    """Wait until `has_device`; fail at once if the zvol cannot get one. Raises VolumeMissingError."""
    if has_device(dataset):
        return
    values = zfs.properties(dataset, "type,volmode,keystatus,encryptionroot", what)
    _check_key(values, what)
    if values["type"] != "volume" or values["volmode"] == "none":
        raise StorageError(f"{what}: '{dataset}' has no device: it is no zvol, or its volmode is 'none'")
    if not wait_until(lambda: has_device(dataset), DEVICE_TIMEOUT, POLL_INTERVAL, host.clock):
        raise StorageError(
            f"{what}: '{device_path(dataset)}' did not appear within {DEVICE_TIMEOUT:g} s:"
            " check that systemd-udevd is running"
        )


def is_device_open(dataset: str, what: str) -> bool:
    """Return whether a process or the kernel uses the zvol or one of its partitions."""
    if not has_device(dataset) or not _is_used(device_path(dataset), what):
        return False
    run_tool(["udevadm", "settle", f"--timeout={SETTLE_TIMEOUT}"], what, accept=(0, 1))
    return _is_used(device_path(dataset), what)


def mounts(host: Host) -> dict[str, str]:
    """Return the dataset that is mounted at each path."""
    text = host.settings.at("/proc/mounts").read_text("utf-8", "surrogateescape")
    rows = (line.split(" ") for line in text.splitlines())
    return {unescaped(row[1]): unescaped(row[0]) for row in rows if row[2:3] == ["zfs"]}


def mount(host: Host, dataset: str, path: Path, what: str) -> None:
    """Mount a file system, and check that it appears at ``path``. Raises VolumeMissingError."""
    if mounts(host).get(str(path)) == dataset:
        return
    values = zfs.properties(dataset, "mountpoint,keystatus,encryptionroot", what)
    _check_key(values, what)
    if values["mountpoint"] != str(path):
        raise StorageError(
            f"{what}: the mountpoint of '{dataset}' is '{values['mountpoint']}', not '{path}':"
            " correct that property, or the storage's option 'mountpoint'"
        )
    mount_parents(host, dataset, what)
    _mount(host, dataset, str(path), what)


def _mount(host: Host, dataset: str, path: str, what: str) -> None:
    try:
        zfs.change(["mount", dataset], what)
    except StorageError:
        if mounts(host).get(path) != dataset:  # otherwise a concurrent activation won
            raise


def mount_parents(host: Host, dataset: str, what: str) -> None:
    """Mount the ancestors of a file system, which would hide it if they were mounted later."""
    parts = dataset.split("/")
    for parent in ("/".join(parts[:count]) for count in range(1, len(parts))):
        if any(f"{mounted}/".startswith(f"{parent}/") for mounted in mounts(host).values()):
            continue
        values = zfs.properties(parent, "canmount,mountpoint", what)
        if values["canmount"] == "on" and values["mountpoint"].startswith("/"):
            _mount(host, parent, values["mountpoint"], what)


def _check_key(values: dict[str, str], what: str) -> None:
    if values["keystatus"] == "unavailable":
        raise StorageError(f"{what}: it is encrypted: run 'zfs load-key {values['encryptionroot']}'")


def _is_used(link: Path, what: str) -> bool:
    try:
        return is_in_use(link)
    except OSError as err:
        raise StorageError(f"{what}: {err.strerror}") from err
