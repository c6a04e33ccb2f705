"""Tells whether a running container has written to its volumes since a job's last run, without a freeze."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Final

from quorate.base.records import Record
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.lxc.disks import activation
from quorate.guests.lxc.run.freezing import flush_volumes
from quorate.node.host import Host
from quorate.storage.location import File
from quorate.storage.names import StorageError
from quorate.storage.replicas import ext4
from quorate.storage.replicas.paths import runtime_directory
from quorate.storage.replicas.raw_file import open_raw
from quorate.storage.replicas.record import job_of
from quorate.storage.storages import Storages

CLOCK_TICK: Final = 0.01
"""A freeze lasts at least this long: an overwrite within the same tick would leave the mtime as it is."""


def note_marks(host: Host, vmid: int, state: str, marks: Mapping[str, str | None]) -> None:
    """Store the `ext4.quiet_mark` that each mounted volume had in a new state."""
    with suppress(StorageError):  # an older file names another state, so this only costs a run
        _record(host, vmid, job_of(state)).write({"state": state, "volumes": marks} if marks else None)


def quiet_volumes(host: Host, vmid: int, job: str) -> tuple[str, set[str]]:
    """Return the state of the job's last run, and the mounted volumes that still have it.

    Raises GuestError, StorageError, OSError.
    """
    found = _record(host, vmid, job).read_if_valid(lambda values: (values["state"], dict(values["volumes"])))
    state, marks = found or ("", {})
    return state, set(marks) if _have_marks(host, vmid, marks) else set()


def equal_their_snapshot(host: Host, vmid: int, volids: Collection[str], snapshot: str) -> bool:
    """Return whether all volumes are mounted image files without a write since that storage snapshot.

    The storage cannot tell, since ext4's multi-mount protection keeps writing to the image. Raises as above.
    """
    marks = {}
    for volid in volids:
        location = (
            Storages(host).location(volid, snapshot) if activation.mounted_device(host, volid) else None
        )
        if not isinstance(location, File):
            return False
        with open_raw(location.path) as image:
            marks[volid] = ext4.quiet_mark(image.read, image.size())
    return _have_marks(host, vmid, marks)


def _have_marks(host: Host, vmid: int, marks: Mapping[str, str | None]) -> bool:
    def are_quiet() -> bool:
        return all(mark is not None and _present_mark(host, volid) == mark for volid, mark in marks.items())

    if not marks or not are_quiet():  # spares a busy container the flush
        return False
    with ConfigStore(host, vmid, "lxc").lock(0):
        flush_volumes(host, vmid, marks)
        return are_quiet()


def _present_mark(host: Host, volid: str) -> str | None:
    """The device's page cache is the one through which the kernel writes the journal's superblock."""
    if (path := activation.mounted_device(host, volid)) is None:
        return None
    with open_raw(path) as device:
        return ext4.quiet_mark(device.read, device.size())


def _record(host: Host, vmid: int, job: str) -> Record:
    path = runtime_directory(host.settings, vmid) / f"quiet.{job}.json"
    return Record(path, StorageError, version=1, durable=False)
