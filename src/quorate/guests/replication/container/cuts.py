"""Holds one volume of a container at one moment: in a snapshot, or in the staging copy of an image file.

Everything raises StorageError or OSError.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final, Protocol

from quorate.base.dataclass import dataclass
from quorate.guests.core.replicas.errors import BusyError
from quorate.node.host import Host
from quorate.storage.backends.block import BlockDriver
from quorate.storage.driver import REPLICATION_PREFIX, Driver, Feature
from quorate.storage.location import File
from quorate.storage.names import StorageError, VolumeMissingError, VolumeName, parse_volume_id
from quorate.storage.replicas import clusters, ext4
from quorate.storage.replicas.clusters import CLUSTER, Ranges
from quorate.storage.replicas.paths import LOCAL_STAGING, remove_staging
from quorate.storage.replicas.raw_file import RawFile, open_raw
from quorate.storage.replicas.record import States, job_of
from quorate.storage.replicas.staging import Moment, Staging
from quorate.storage.room import require_room_for_copy
from quorate.storage.storages import Storages
from quorate.storage.traits import traits_of

_SNAPSHOT: Final = re.compile(rf"{REPLICATION_PREFIX}(\d+-\d+\.[0-9a-f]{{32}})__")
_PROBE_SIZE: Final = 1 << 20
"""A multiple of any file system's block size."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """``is_mounted``: the volume is written to, and is frozen for `Cut.take`. ``progress``: of bytes read."""

    state: str
    size: int
    is_mounted: bool
    compare: bool
    log: Callable[[str], None]
    progress: Callable[[int], None]


@dataclass(frozen=True, slots=True)
class RawView:
    """See `sender.View`."""

    _file: RawFile
    _request: Request
    _changes: States
    _data: Callable[[], Iterable[clusters.Range]]

    @property
    def size(self) -> int:
        return self._request.size

    def changes(self) -> States:
        return self._changes

    def data(self) -> Ranges:
        return clusters.covering(self._data())

    def read(self, ranges: Ranges) -> Iterator[bytes]:
        for offset in clusters.offsets(ranges):
            yield self._file.read(offset, CLUSTER)
        self._request.progress(clusters.total(ranges))

    def release(self, ranges: Ranges) -> None:
        """It is kept whole, as the base of the next run."""

    def quiet_mark(self) -> str | None:
        return ext4.quiet_mark(self._file.read, self.size)


class Cut(Protocol):
    """The steps for one volume, in this order. Only `take` runs while the container is frozen."""

    @property
    def copies_ahead(self) -> bool: ...

    def copy_ahead(self, moment: Moment) -> None: ...

    def take(self, moment: Moment) -> None: ...

    def view(self, moment: Moment) -> RawView: ...


class Tracked(Protocol):
    """What this node keeps of a volume between runs."""

    def states(self) -> list[str]: ...

    def prune(self, keep: Callable[[str], bool]) -> None: ...

    def discard(self) -> None: ...

    def cutting(self, request: Request) -> AbstractContextManager[Cut]: ...


def tracked(host: Host, volid: str, label: str = LOCAL_STAGING) -> Tracked:
    """``label``: of an image's staging copy."""
    storage, name = parse_volume_id(volid)
    driver = Storages(host).driver(storage)
    driver.activate()
    if isinstance(driver, BlockDriver) and can_cut(driver, driver.parse_name(name)):
        return _Device(driver, driver.parse_name(name))
    if not isinstance(location := driver.location(volume := driver.parse_name(name)), File):
        raise StorageError(f"volume '{volid}' is neither a device nor an image file")
    return _ImageFile(driver, volume, location.path.resolve(), label)


def can_cut(driver: Driver, volume: VolumeName) -> bool:
    """Return whether `tracked` can hold a volume. No I/O."""
    is_held = Feature.SNAPSHOT in driver.features(volume) or traits_of(driver.storage.kind).has_files
    return is_held and volume.format == "raw" and not volume.is_base


def discard_cuts(host: Host, volids: Iterable[str], log: Callable[[str], None]) -> None:
    """Delete the snapshots and staging copies of volumes that this node no longer sends; log failures."""
    for volid in volids:
        try:
            tracked(host, volid).discard()
        except (StorageError, OSError) as err:
            log(f"a replication snapshot or staging copy of '{volid}' may remain: {err}")


def snapshot_name(state: str) -> str:
    return f"{REPLICATION_PREFIX}{state}__"


class StateSnapshots:
    """Each state is a read-only snapshot that has the state's random name."""

    def __init__(self, driver: Driver, volume: VolumeName) -> None:
        self._driver, self.volume = driver, volume
        self._states: list[str] = []
        with suppress(VolumeMissingError):
            matches = map(_SNAPSHOT.fullmatch, driver.list_snapshots(volume))
            self._states = [match[1] for match in matches if match]

    def states(self) -> list[str]:
        return [*self._states]

    def add(self, state: str) -> None:
        self._driver.create_snapshot(self.volume, snapshot_name(state))
        self._states.append(state)

    def prune(self, keep: Callable[[str], bool]) -> None:
        for state in self.states():
            if not keep(state):
                self._driver.delete_snapshot(self.volume, snapshot_name(state))
                self._states.remove(state)

    def discard(self) -> None:
        self.prune(lambda _: False)

    @contextmanager
    def dropping_on_error(self, state: str) -> Iterator[None]:
        try:
            yield
        except BaseException:
            with suppress(StorageError):  # the next run tries again
                self.prune(lambda other: other != state)
            raise


class _Device(StateSnapshots):
    def __init__(self, driver: BlockDriver, volume: VolumeName) -> None:
        super().__init__(driver, volume)
        self.driver = driver

    @contextmanager
    def cutting(self, request: Request) -> Iterator[Cut]:
        with self.dropping_on_error(request.state), ExitStack() as stack:
            yield _DeviceCut(self, request, stack)


class _DeviceCut:
    copies_ahead = False

    def __init__(self, device: _Device, request: Request, stack: ExitStack) -> None:
        self._device, self._request, self._stack = device, request, stack

    def copy_ahead(self, moment: Moment) -> None:
        """A snapshot copies nothing."""

    def take(self, moment: Moment) -> None:
        if not self._request.is_mounted:
            self._device.driver.flush(self._device.volume)
        self._device.add(self._request.state)

    def view(self, moment: Moment) -> RawView:
        driver, volume, request = self._device.driver, self._device.volume, self._request
        name, changes = snapshot_name(request.state), {}
        path = self._stack.enter_context(driver.opened_snapshot(volume, name))
        device = self._stack.enter_context(open_raw(path))
        if device.size() != request.size:
            raise BusyError(f"volume '{driver.volid(volume)}' was resized during the run")
        for state in self._device.states():
            if state != request.state and job_of(state) == job_of(request.state):
                try:
                    changes[state] = driver.changed_ranges(volume, snapshot_name(state), name)
                except StorageError as err:
                    request.log(f"the changes of '{driver.volid(volume)}' are unknown: {err}")
        return RawView(device, request, changes, lambda: driver.data_ranges(volume, name, request.size))


class _ImageFile:
    def __init__(self, driver: Driver, volume: VolumeName, path: Path, label: str) -> None:
        self._driver, self._volume = driver, volume
        self.volid, self.path, self.staging = driver.volid(volume), path, Staging(path, label)

    def states(self) -> list[str]:
        return [*self.staging.states]

    def prune(self, keep: Callable[[str], bool]) -> None:
        self.staging.prune(keep)

    def discard(self) -> None:
        remove_staging(self.path)

    def check_room(self, growth: int) -> None:
        try:
            free = self._driver.room_for_writes([self._volume]) or 0
            require_room_for_copy(self._driver.name, growth, free)
        except StorageError as err:
            raise StorageError(f"unable to update the staging copy of '{self.volid}': {err}") from err

    @contextmanager
    def cutting(self, request: Request) -> Iterator[Cut]:
        with ExitStack() as stack:
            yield _ImageCut(self, request, stack)


class _ImageCut:
    """With reflinks, the staging copy is updated from a clone after the freeze; otherwise during it."""

    def __init__(self, image: _ImageFile, request: Request, stack: ExitStack) -> None:
        self._image, self._request = image, request
        self._updating = stack.enter_context(ExitStack())
        self._source = self._updating.enter_context(open_raw(image.path))
        self._identity = ext4.mount_identity(self._source.read)
        self._copy = self._updating.enter_context(image.staging.updating(request.size, request.state))
        self._reader = stack.enter_context(open_raw(image.staging.path))
        self._clone: RawFile | None = None
        with suppress(OSError):  # the file system has no reflinks
            clone = self._updating.enter_context(open_raw(image.path.parent, os.O_RDWR | os.O_TMPFILE))
            clone.clone_from(self._source, _PROBE_SIZE)
            os.ftruncate(clone.fd, 0)
            self._clone = clone
        self.copies_ahead = request.is_mounted and self._clone is None
        if request.compare:
            image.staging.distrust()

    def copy_ahead(self, moment: Moment) -> None:
        self._update(self._source, moment, is_live=True)

    def take(self, moment: Moment) -> None:
        source = self._source
        is_same = os.path.samestat(os.fstat(source.fd), self._image.path.stat())
        if not is_same or source.size() != self._request.size:
            raise BusyError(f"volume '{self._image.volid}' was resized or replaced during the run")
        if self._clone is not None:
            self._clone.clone_from(source)
        elif self.copies_ahead:
            if ext4.mount_identity(source.read) != self._identity:  # every file would be compared now
                raise BusyError(f"volume '{self._image.volid}' was mounted again during the run")
            self._update(source, moment)

    def view(self, moment: Moment) -> RawView:
        if not self.copies_ahead:
            self._update(self._clone or self._source, moment)
        self._updating.close()
        request, states = self._request, self._image.staging.states
        earlier = (state for state in states if state != request.state)
        changes = {state: states[state] for state in earlier if job_of(state) == job_of(request.state)}
        return RawView(self._reader, request, changes, self._reader.data)

    def _update(self, source: RawFile, moment: Moment, *, is_live: bool = False) -> None:
        image, request = self._image, self._request
        check_room = image.check_room if self._clone is None else lambda _: None
        try:
            reason = image.staging.update(
                self._copy, source, moment, is_live=is_live, check_room=check_room, progress=request.progress
            )
        except OSError as err:
            text = f"unable to update the staging copy of '{image.volid}': {err.strerror}"
            raise StorageError(text) from err
        if reason is not None and is_live == self.copies_ahead:  # a log can block, so never while frozen
            request.log(f"reading all of '{image.volid}': {reason}")
