"""Opens a point-in-time view of a VM's disks, whether it runs or not.

    with open_view(host, vmid, conf, ["scsi0", "efidisk0"], Purpose.BACKUP) as view:
        with frozen(host, vmid, conf):
            disks = view.cut()
        for chunk in disks["scsi0"].read():
            ...

The guest never waits for the reader. If scratch space runs out or the reader dies, only the view is lost.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, ExitStack, contextmanager
from pathlib import Path
from typing import Final, Protocol

from quorate.base.errors import raising
from quorate.guests.qemu.disk_view.disk import Disk, Range
from quorate.guests.qemu.disk_view.graph import DriveNode
from quorate.guests.qemu.disk_view.locks import Purpose, ViewError, purpose_lock
from quorate.guests.qemu.disk_view.running import RunningView
from quorate.guests.qemu.disk_view.stopped import stopped_disks
from quorate.guests.qemu.qmp.kept_monitor import KeptMonitor
from quorate.guests.qemu.run.runtime import running_pid
from quorate.node.host import Host
from quorate.storage.transfer.libnbd import NbdError

SCRATCH_DIRECTORY: Final = "/var/tmp"
LOCK_TIMEOUT: Final = 90.0
"""Seconds to wait for the cleanup after a killed run, or for an operation on the disks."""


class View(Protocol):
    """An open view. Methods raise ViewError; close it after that."""

    @property
    def drives(self) -> Mapping[str, DriveNode]:
        """The disks that a running QEMU writes, by key: none of a stopped VM, and never the TPM state."""

    def cut(self) -> Mapping[str, Disk]:
        """Fix the content of all disks at this moment, and return them by key. Call it once."""

    def dirty_ranges(self, key: str, bitmaps: Sequence[str]) -> list[Range]:
        """Return the union of dirty bitmaps of one of `drives`, as they are now. They keep recording."""


@contextmanager
def open_view(
    host: Host,
    vmid: int,
    conf: Mapping[str, str],
    keys: Collection[str],
    purpose: Purpose,
    *,
    scratch: Path | None = None,
    is_paused: bool = False,
    monitor: KeptMonitor | None = None,
) -> Iterator[View]:
    """Prepare a view of the disks ``keys`` of the current config, and close it afterwards. Raises ViewError.

    ``scratch``: the directory for data that the guest overwrites meanwhile. ``is_paused``: the caller keeps
    the guest from running until the view is closed, or only reads bitmaps, so no filters are needed.
    ``monitor``: the caller's connection, if it holds one; else QMP is free except during the view's methods.
    """
    with _nbd_errors(), ExitStack() as stack:
        lock = stack.enter_context(purpose_lock(host.settings, vmid, purpose, LOCK_TIMEOUT))
        if running_pid(host.settings, vmid) is None:
            yield _StoppedView(stack.enter_context(stopped_disks(host, vmid, conf, keys, purpose)))
            return
        view = RunningView(host, vmid, purpose, stack, monitor)
        view.prepare(conf, keys, lock, None if is_paused else scratch or _default_scratch(host))
        yield view


def _nbd_errors() -> AbstractContextManager[None]:
    return raising(ViewError, NbdError)


class _StoppedView:
    def __init__(self, disks: Mapping[str, Disk]) -> None:
        self._disks = disks
        self.drives: dict[str, DriveNode] = {}

    def cut(self) -> Mapping[str, Disk]:
        return self._disks

    def dirty_ranges(self, key: str, bitmaps: Sequence[str]) -> list[Range]:
        raise KeyError(key)


def _default_scratch(host: Host) -> Path:
    directory = host.settings.at(SCRATCH_DIRECTORY)
    directory.mkdir(parents=True, exist_ok=True)
    return directory
