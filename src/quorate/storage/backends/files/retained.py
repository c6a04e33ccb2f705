"""Deals with the disks that a confined QEMU still has open although they were taken from its VM.

QEMU 7.2 closes a descriptor that it was passed only while its guest runs, so not while a full storage keeps
the guest paused.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from quorate.base.errors import raising
from quorate.node.host import Host
from quorate.storage.backends.files.directory import DirectoryDriver
from quorate.storage.driver import Driver
from quorate.storage.location import filename
from quorate.storage.names import StorageError, VolumeName

_JAILS: Final = "/run/qemu-server"


def confined_holder(host: Host, path: Path) -> int | None:
    """Return the confined VM on this node whose process has a file or device open.

    It compares names, since a ``stat`` of the other descriptors would hang with their storages.
    """
    name = os.path.realpath(path)
    for jail in host.settings.at(_JAILS).glob("*.confined"):
        with suppress(FileNotFoundError, ProcessLookupError):  # the VM has stopped
            pid = jail.with_suffix(".pid").read_text().strip()
            if name in _targets(host.settings.at(f"/proc/{pid}/fd")):
                return int(jail.stem)
    return None


@contextmanager
def emptied_afterwards(host: Host, driver: Driver, volume: VolumeName) -> Iterator[None]:
    """Release the space of a detached image that the block deletes. Raises StorageError."""
    with ExitStack() as stack:
        image = None
        if isinstance(driver, DirectoryDriver) and volume.content == "images" and not volume.is_base:
            path = Path(filename(driver.location(volume)))
            if confined_holder(host, path) is not None and not driver.is_open(volume):
                with raising(StorageError, OSError):
                    image = stack.enter_context(path.open("r+b", buffering=0))
                    if os.fstat(image.fileno()).st_nlink > 1:  # the data has another name
                        image = None
        yield
        try:
            if image is not None:
                image.truncate(0)
        except OSError as err:
            host.out.warning(f"the space of '{volume.id}' is free only once its VM continues: {err.strerror}")


def _targets(directory: Path) -> Iterator[str]:
    for link in directory.iterdir():
        with suppress(FileNotFoundError):  # closed meanwhile
            yield str(link.readlink())
