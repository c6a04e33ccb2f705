"""The storages as programs of one node use them: by volume ID, each checked and made ready before its use.

storages = Storages(host)
volid = storages.allocate("local", 106, 4 << 30)        # local:106/vm-106-disk-0.raw
storages.path(volid)                                    # /var/lib/vz/images/106/vm-106-disk-0.raw
"""

from __future__ import annotations

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from quorate.base.lock import LockTimeoutError, file_lock
from quorate.cfs.client import CfsError
from quorate.config.lines import decode
from quorate.config.storage import FILE, Storage, parse_storages
from quorate.node.host import Host
from quorate.storage import shares
from quorate.storage.directory import DirectoryStorage, VolumeInfo
from quorate.storage.images import ImageInfo, check_self_contained, pinned
from quorate.storage.names import (
    PLACES,
    StorageError,
    VolumeExistsError,
    VolumeId,
    VolumeName,
    base_of,
    parse_name,
    parse_volume_id,
)
from quorate.storage.stall import StalledError
from quorate.storage.streams import check_import, formats_of, receive, send
from quorate.storage.usage import Directory, local_storages
from quorate.storage.volumes import KINDS, Volume, place_of

LOCK_SECONDS: Final = 60.0


class Storages:
    """Sizes are bytes. Everything raises StorageError."""

    def __init__(self, host: Host, known: Mapping[str, Storage] | None = None) -> None:
        """``known``: others than those of storage.cfg."""
        self._host = host
        self._known = known

    def storage(self, name: str, node: str | None = None) -> Storage:
        """One that ``node`` (None: this one) may use."""
        found = self._all().get(name)
        if found is None:
            raise StorageError(f"storage '{name}' does not exist")
        if found.disabled:
            raise StorageError(f"storage '{name}' is disabled")
        if not found.is_for(node or self._host.node):
            raise StorageError(f"storage '{name}' is not available on node '{node or self._host.node}'")
        return found

    def names(self) -> list[str]:
        """Those that this node may use and whose volumes it can list."""
        found = self._all().items()
        return [name for name, each in found if each.is_for(self._host.node) and each.kind in KINDS]

    def activate(self, name: str) -> None:
        """Make sure that it can be used now."""
        self._directory(name).activate()

    def directory(self, name: str, content: str) -> Path:
        """Where files of a content lie on a storage, ready to take one."""
        storage = self._directory(name)
        storage.check_content(content)
        storage.activate()
        return storage.place(content)

    def mount_all(self) -> dict[str, str]:
        """Mount what has to be mounted, as far as this can be done here. By name: why one is not there."""
        missing = {}
        for found in local_storages(self._all(), self._host.node):
            if isinstance(found.place, Directory) and found.place.mountpoint is not None:
                try:
                    self.activate(found.name)
                except StorageError as err:
                    missing[found.name] = str(err)
        return missing

    def path(self, volid: str) -> str:
        """Where a volume lies, whether it is there or not."""
        storage, volume = self._volume(volid)
        return str(storage.path(volume))

    def allocate(
        self,
        storage: str,
        vmid: int,
        size: int,
        *,
        format: str | None = None,  # noqa: A002
        name: str | None = None,
        thin: bool = False,
    ) -> str:
        """Create a guest's disk and return its volume ID. The disk is flushed and reads as zeros.

        ``name``: None for the next free one. ``thin``: preallocate nothing unless the storage is configured
        to; for the target of a copy or mirror, whose cost should depend on the data and not on the size.
        """
        place = self._directory(storage)
        given = None if name is None else parse_name(f"{vmid}/{name}")
        if given is not None and format not in (None, given.format):
            raise StorageError(f"illegal name '{name}' - wrong extension for format '{format}'")
        if size and "subvol" in (format, given.format if given is not None else None):
            raise StorageError("storage does not support subvol quotas")
        place.activate()
        with self._lock(storage, place.storage):
            volume = given or place.next_disk(vmid, format)
            place.take(volume)
        with self._removed_on_error(place, volume):
            place.create(volume, size, thin=thin)
        return str(VolumeId(storage, volume.id))

    def flush(self, volid: str) -> None:
        """Write a volume and its directory entry to stable storage.

        Call this after another process filled the volume, before a config names it or its source is deleted.
        """
        storage, volume = self._volume(volid)
        storage.flush(volume)

    def supports_io_uring(self, volid: str) -> bool:
        """Return whether io_uring is a safe default for QEMU's access to a volume."""
        return self.storage(parse_volume_id(volid).storage).kind != "cifs"

    def free(self, volid: str) -> bool:
        """Remove a volume, whoever uses it; whether it was there."""
        storage, volume = self._volume(volid)
        storage.activate()
        with self._lock(storage.name, storage.storage):
            return storage.remove(volume)

    def check_unused(self, volid: str) -> None:
        """Raises VolumeInUseError for a template's disk that others share."""
        storage, volume = self._volume(volid)
        if volume.is_base:
            storage.activate()
            storage.check_unused(volume)

    def is_open(self, volid: str) -> bool:
        """Return whether a QEMU has a disk open; raise StorageError if its locks cannot be queried.

        Unless `has_shared_locks`, False only means that no process of this node has it open.
        """
        storage, volume = self._volume(volid)
        storage.activate()
        return storage.is_open(volume)

    def has_shared_locks(self, volid: str) -> bool:
        """Return False if `is_open`, and QEMU itself, cannot see that another node uses a disk."""
        return shares.has_shared_locks(self.storage(parse_volume_id(volid).storage))

    def info(self, volid: str) -> VolumeInfo:
        """Format and sizes."""
        storage, volume = self._volume(volid)
        storage.activate()
        return storage.info(volume)

    def resize(self, volid: str, size: int) -> None:
        """Grow a disk that no guest uses; a running guest's QEMU does it itself."""
        storage, volume = self._volume(volid)
        storage.activate()
        storage.resize(volume, size)

    def source_info(self, source: str) -> ImageInfo:
        """Return format and size of a volume or an absolute path, as `copy` would read and check it."""
        with self._source(source, None) as (_, info):
            return info

    def copy(
        self,
        source: str,
        target: str,
        *,
        snapshot: str | None = None,
        format: str | None = None,  # noqa: A002
        target_is_zero: bool = False,
        speed: int = 0,
    ) -> None:
        """Copy a volume or an absolute path into an existing disk that is no smaller, and flush that disk.

        Every source but a guest's disk must be self-contained. ``snapshot``: copy the state at that snapshot.
        ``format``: of a path, if the caller knows it. ``target_is_zero``: the target is fresh from
        `allocate`, so only data needs to be written. ``speed``: bytes per second, 0 for no limit.
        """
        storage, volume = self._volume(target)
        storage.activate()
        with self._source(source, format) as (path, info):
            storage.copy_from(
                path, info.format, volume, snapshot, target_is_zero=target_is_zero, name=source, speed=speed
            )

    def check_snapshots(self, volid: str) -> None:
        """Refuse a disk that cannot have any."""
        storage, volume = self._volume(volid)
        storage.check_snapshots(volume)

    def snapshots(self, volid: str) -> list[str]:
        """The names of a disk's snapshots, whoever made them; also while a guest uses it."""
        storage, volume = self._volume(volid)
        storage.activate()
        return storage.snapshots(volume)

    def snapshot(self, volid: str, action: str, name: str) -> None:
        """``create``, ``roll back to`` or ``delete`` a snapshot of a disk that no guest uses."""
        storage, volume = self._volume(volid)
        storage.activate()
        storage.snapshot(volume, action, name)

    def make_base(self, volid: str) -> str:
        """Turn a disk into a template's, of which others can be clones; its new ID."""
        storage, volume = self._volume(volid)
        storage.activate()
        with self._lock(storage.name, storage.storage):
            return str(VolumeId(storage.name, storage.make_base(volume).id))

    def clone(self, volid: str, vmid: int) -> str:
        """A disk for another guest that shares what it does not change with a template's; its ID."""
        storage, base = self._volume(volid)
        if not base.is_base:
            raise StorageError(f"volume '{volid}' is not a template's: only those have linked clones")
        storage.activate()
        with self._lock(storage.name, storage.storage):
            taken = storage.next_disk(vmid, "qcow2")
            storage.take(taken)
        with self._removed_on_error(storage, taken):
            return str(VolumeId(storage.name, storage.clone(base, taken).id))

    def volumes(self, name: str, *, content: str | None = None, vmid: int | None = None) -> list[Volume]:
        """What lies on a storage, as the API tells it."""
        storage = self._directory(name)
        storage.activate()
        return [
            volume
            for volume in storage.volumes()
            if content in (None, volume["content"]) and vmid in (None, volume.get("vmid"))
        ]

    def send(
        self,
        volid: str,
        form: str,
        out: int,
        *,
        with_snapshots: bool = False,
        snapshot: str | None = None,
    ) -> None:
        """Write a volume as a stream to a descriptor; `streams` says the formats. ``snapshot``: as it was."""
        storage, volume = self._volume(volid)
        storage.activate()
        possible = formats_of(volume, with_snapshots=with_snapshots)
        if form not in possible:
            how = "with" if with_snapshots else "without"
            hint = f"possible {how} snapshots: {', '.join(possible) or 'none'}"
            raise StorageError(f"volume '{volid}' cannot be exported in format '{form}' ({hint})")
        with _reading(volid):
            send(storage.path(volume), volume, storage.info(volume).size, form, out, snapshot)

    def receive(
        self, volid: str, form: str, source: int, *, with_snapshots: bool = False, allow_rename: bool = False
    ) -> str:
        """Make a volume of a stream; its ID, which is another one if the name is taken and may be changed."""
        storage, volume = self._volume(volid)
        check_import(volume, form, with_snapshots=with_snapshots)
        storage.activate()
        with self._lock(storage.name, storage.storage):
            try:
                storage.take(volume)
            except VolumeExistsError:
                if not allow_rename or volume.content != "images" or volume.owner is None:
                    raise
                path = storage.path(volume)
                self._host.out.error(f"file '{path}' already exists - importing with a different name")
                free = storage.next_disk(volume.owner, volume.format)
                volume = base_of(free) if volume.is_base else free
                storage.take(volume)
        found = str(VolumeId(storage.name, volume.id))
        with self._removed_on_error(storage, volume), _reading(found):
            receive(source, storage.path(volume), volume, form)
        return found

    def attributes(self, volid: str) -> dict[str, object]:
        """``notes`` and ``protected`` of a backup; nothing of others."""
        storage, volume = self._volume(volid)
        return storage.attributes(volume)

    def annotate(self, volid: str, *, notes: str | None = None, protected: bool | None = None) -> None:
        """Change them; None: as it is."""
        storage, volume = self._volume(volid)
        storage.activate()
        storage.annotate(volume, notes, protected)

    def _all(self) -> Mapping[str, Storage]:
        if self._known is not None:
            return self._known
        try:
            return parse_storages(decode(self._host.cfs.read(FILE)))
        except FileNotFoundError:
            return parse_storages("")
        except CfsError as err:
            raise StorageError(str(err)) from err

    def _volume(self, volid: str) -> tuple[DirectoryStorage, VolumeName]:
        found = parse_volume_id(volid)
        return self._directory(found.storage), parse_name(found.name)

    def _directory(self, name: str) -> DirectoryStorage:
        return DirectoryStorage(name, self.storage(name), self._host)

    @contextmanager
    def _source(self, source: str, form: str | None) -> Iterator[tuple[Path, ImageInfo]]:
        """Yield the path from which to copy a source, with its format and size."""
        if source.startswith("/"):
            path = Path(source)
            form = form or self._format_by_name(path)
        else:
            storage, volume = self._volume(source)
            storage.activate()
            path, form, size = storage.path(volume), volume.format, storage.info(volume).size
            if volume.content == "images":  # we wrote its header; a linked clone has a backing file
                yield path, ImageInfo(form, size)
                return
        with pinned(path) as stable:
            yield stable, check_self_contained(stable, form, source)

    def _format_by_name(self, path: Path) -> str | None:
        """Return the format of the volume that is stored at ``path``; None if its name does not tell.

        Users and guests write the content of volumes, so the content must not choose the format.
        """
        for candidate in (Path(os.path.realpath(path)), Path(os.path.normpath(path))):
            for content, directory in self._content_directories():
                if content == "images" and candidate.is_relative_to(directory):
                    return candidate.suffix[1:] if candidate.suffix in (".qcow2", ".vmdk") else "raw"
                # Cloud images are qcow2 files named *.img, and clients store them as ISO images
                if candidate.parent == directory and (content, candidate.suffix) != ("iso", ".img"):
                    with suppress(StorageError):
                        return parse_name(f"{content}/{candidate.name}").format
        return None

    def _content_directories(self) -> Iterator[tuple[str, Path]]:
        for storage in self._all().values():
            if storage.kind in KINDS and "path" in storage.options and storage.is_for(self._host.node):
                # Resolving a path on a dead share would block
                local = storage.kind == "dir" and not (storage.shared or "is_mountpoint" in storage.options)
                for content in PLACES:
                    directory = self._host.settings.at(str(place_of(storage, content)))
                    yield content, directory
                    if local:
                        yield content, Path(os.path.realpath(directory))

    @contextmanager
    def _removed_on_error(self, storage: DirectoryStorage, volume: VolumeName) -> Iterator[None]:
        try:
            yield
        except StalledError:
            storage.abandon(volume)
            raise
        except BaseException:
            with self._lock(storage.name, storage.storage):
                storage.remove(volume)
            raise

    @contextmanager
    def _lock(self, name: str, storage: Storage) -> Iterator[None]:
        """Names are given and taken by one program at a time: of the cluster, where all see the storage."""
        path = self._host.settings.at(f"/var/lock/pve-manager/pve-storage-{name}")
        try:
            if storage.shared:
                with self._host.cfs.lock(
                    f"storage-{name}", timeout=LOCK_SECONDS, waiting=self._host.out.error
                ):
                    yield
            else:
                with file_lock(path, LOCK_SECONDS, clock=self._host.clock):
                    yield
        except (CfsError, LockTimeoutError) as err:
            raise StorageError(str(err)) from err


@contextmanager
def _reading(volid: str) -> Iterator[None]:
    """Errors of streams, with the volume's name."""
    try:
        yield
    except StorageError as err:
        raise type(err)(f"volume '{volid}': {err}") from err
    except OSError as err:
        raise StorageError(f"volume '{volid}': {err.strerror}") from err
