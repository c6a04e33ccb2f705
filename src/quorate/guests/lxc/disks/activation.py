"""Activates a container's volumes on this node for mounting, and releases them once they are unmounted.

A mapping that outlives its use is dangerous on shared LVM. So each volume is recorded before it is activated,
and the record outlasts a killed task and any change of the config. Several processes may use one volume,
such as a container and its backup: the last one releases it. All functions raise StorageError.
"""

from __future__ import annotations

import errno
import hashlib
import json
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.lock import LockTimeoutError, file_lock
from quorate.base.records import Record
from quorate.base.settings import Settings
from quorate.base.waiting import wait_until
from quorate.guests.lxc.disks.loop_devices import find_loop_device
from quorate.node.host import Host
from quorate.storage.location import Directory
from quorate.storage.names import StorageError, VolumeInUseError
from quorate.storage.storages import Storages

RECORDS: Final = "/run/pve/lxc-volumes"
CLOSE_TIMEOUT: Final = 10.0
"""Seconds for udev's probe, or a namespace that is being torn down, to close a device."""
LOCK_TIMEOUT: Final = 180.0
"""Seconds; a mount that waits for ext4's multiple-mount protection holds the lock for up to two minutes."""
POLL_INTERVAL: Final = 0.02


@dataclass(frozen=True, slots=True)
class ActiveVolume:
    volid: str
    snapshot: str | None = None

    @property
    def file_name(self) -> str:
        return hashlib.sha256(f"{self.volid}@{self.snapshot}".encode()).hexdigest()[:32]


@contextmanager
def activating(host: Host, vmid: int, volume: ActiveVolume) -> Iterator[Path]:
    """Activate a volume until `release`, and yield its path. No other process mounts or releases it during
    the block."""
    storages = Storages(host)
    if isinstance(storages.location(volume.volid), Directory):
        yield storages.map_volume(volume.volid, volume.snapshot)
        return
    with _locked(host, volume):
        record = _record(host.settings, vmid, volume)
        if not record.exists():  # otherwise its path shows others, and `release`, that it is mounted
            _write(record, volume, None)
        path = storages.map_volume(volume.volid, volume.snapshot)
        _write(record, volume, path)
        yield path


@contextmanager
def unmounted_device(host: Host, vmid: int, volid: str) -> Iterator[Path]:
    """Yield the path of a raw volume for a tool that needs it unmounted; release it afterwards."""
    volume = ActiveVolume(volid)
    try:
        with activating(host, vmid, volume) as path:
            if is_mounted(path) or (path.is_file() and Storages(host).is_open(volid)):
                raise VolumeInUseError(f"volume '{volid}' is in use: stop the container, or unmount it")
            yield path
    finally:
        release_or_warn(host, vmid, volume)


def release(host: Host, vmid: int, volume: ActiveVolume) -> bool:
    """Deactivate a recorded volume unless it is still mounted on this node; return whether it is released."""
    record = _record(host.settings, vmid, volume)
    if not record.exists():
        return True
    with _locked(host, volume):
        path = _read(record)[1]
        if path is not None and is_mounted(path):
            return False
        if not wait_until(lambda: _deactivate(host, volume, path), CLOSE_TIMEOUT, POLL_INTERVAL, host.clock):
            raise VolumeInUseError(f"volume '{volume.volid}' is unmounted, but a program has it open")
        record.unlink(missing_ok=True)
    return True


def release_or_warn(host: Host, vmid: int, volume: ActiveVolume) -> None:
    """Like `release`, for cleanup: after a failure the volume stays recorded, and the next stop retries."""
    try:
        release(host, vmid, volume)
    except StorageError as err:
        host.out.warning(f"volume '{volume.volid}' stays active on node '{host.node}': {err}")


def release_all(host: Host, vmid: int) -> list[str]:
    """Release all of a container's volumes; return a description of each that is still in use here.

    Snapshots that a backup has mounted, and volumes that another container here uses too, do not count.
    """
    problems = []
    deadline = host.clock.monotonic() + CLOSE_TIMEOUT
    for volume in recorded_volumes(host.settings, vmid):
        users = list(host.settings.at(RECORDS).glob(f"*-{volume.file_name}"))
        try:
            while not release(host, vmid, volume) and volume.snapshot is None:
                if len(users) > 1:
                    _record(host.settings, vmid, volume).unlink(missing_ok=True)
                elif host.clock.monotonic() > deadline:
                    raise VolumeInUseError(f"volume '{volume.volid}' is still mounted on node '{host.node}'")
                host.clock.sleep(POLL_INTERVAL)
        except StorageError as err:
            problems.append(str(err))
    return problems


def recorded_volumes(settings: Settings, vmid: int) -> list[ActiveVolume]:
    """List the volumes that were activated for a container on this node and are not yet released."""
    records = sorted(settings.at(RECORDS).glob(f"{vmid}-*"))
    return [volume for record in records if (volume := _read(record)[0]) is not None]


def mounted_device(host: Host, volid: str) -> Path | None:
    """Return the block device through which a raw volume is mounted on this node, if it is."""
    for record in host.settings.at(RECORDS).glob(f"*-{ActiveVolume(volid).file_name}"):
        if (path := _read(record)[1]) is not None and is_mounted(path):
            return find_loop_device(path) if path.is_file() else path
    return None


def is_claimed(device: Path) -> bool:
    """Return whether a block device is mounted in any namespace of this node. Raises OSError."""
    try:
        os.close(os.open(device, os.O_RDONLY | os.O_EXCL | os.O_CLOEXEC))
    except OSError as err:
        if err.errno == errno.EBUSY:
            return True
        raise
    return False


def is_mounted(path: Path) -> bool:
    """Return whether an image or a block device is mounted on this node."""
    try:
        device = find_loop_device(path) if path.is_file() else path
        return device is not None and is_claimed(device)
    except OSError as err:
        if err.errno in (errno.ENOENT, errno.ENXIO):
            return False
        raise StorageError(f"unable to check whether '{path}' is mounted: {err.strerror}") from err


def _deactivate(host: Host, volume: ActiveVolume, path: Path | None) -> bool:
    if path is not None and path.is_file():
        return find_loop_device(path) is None
    try:
        Storages(host).deactivate_volume(volume.volid, volume.snapshot)
    except VolumeInUseError:
        return False
    return True


@contextmanager
def _locked(host: Host, volume: ActiveVolume) -> Iterator[None]:
    path = host.settings.at(f"/run/lock/lxc/volume-{volume.file_name}.lock")
    try:
        with file_lock(path, LOCK_TIMEOUT, clock=host.clock):
            yield
    except LockTimeoutError as err:
        raise StorageError(f"another task is working on volume '{volume.volid}': {err}") from err


def _record(settings: Settings, vmid: int, volume: ActiveVolume) -> Path:
    return settings.at(f"{RECORDS}/{vmid}-{volume.file_name}")


def _write(record: Path, volume: ActiveVolume, path: Path | None) -> None:
    """Not flushed: mappings do not survive a reboot either."""
    fields = {"version": 1, "volid": volume.volid, "snapshot": volume.snapshot, "path": path and str(path)}
    draft = record.with_name(f".{record.name}.new")
    try:
        record.parent.mkdir(parents=True, exist_ok=True)
        draft.write_text(json.dumps(fields))
        draft.replace(record)
    except OSError as err:
        raise StorageError(f"unable to write '{record}': {err.strerror}") from err


def _read(record: Path) -> tuple[ActiveVolume | None, Path | None]:
    return Record(record, StorageError).read(
        lambda fields: (
            ActiveVolume(fields["volid"], fields["snapshot"]),
            fields["path"] and Path(fields["path"]),
        )
    ) or (None, None)
