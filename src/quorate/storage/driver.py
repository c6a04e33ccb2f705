"""The interface of storage drivers. Only `Storages` calls them; other code calls that by volume ID.

Every driver guarantees:

- A new volume reads as zeros, whatever the storage held before.
- An operation that fails leaves no new volume. One that was interrupted can be repeated.
- A change is on stable storage when the method returns.
- Volumes are left as active or inactive as they were found; new ones are inactive.
- No wait is unbounded, and no slow work is done under the storage's lock.

Sizes are bytes. All methods raise StorageError.
"""

from __future__ import annotations

from abc import ABC, abstractmethod
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager
from enum import Enum, auto
from pathlib import Path
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.errors import raising
from quorate.base.lock import LockTimeoutError, file_lock
from quorate.cfs.errors import CfsError
from quorate.config.storage import Storage, disk_formats
from quorate.node.host import Host
from quorate.storage.allocation.model import Allocations, as_listed
from quorate.storage.backends.cached_image import CachedImage
from quorate.storage.location import Location, local_path
from quorate.storage.names import StorageError, VolumeName

LOCK_SECONDS: Final = 60.0

REPLICATION_PREFIX: Final = "__replicate_"
"""Name prefix of the snapshots that replication jobs take; a rollback may delete them."""
BACKUP_SNAPSHOT: Final = "vzdump"
"""The snapshot of a container's backup. The backup checks by itself that this has all the files it needs."""

Volume = dict[str, object]
"""An entry of a storage's content as the API returns it: ``volid``, ``content``, ``format`` and ``size``; if
known, also ``vmid``, ``used``, ``ctime`` and ``parent``."""


class Feature(Enum):
    """What a storage can do with a volume, or with one of its snapshots."""

    SNAPSHOT = auto()
    SNAPSHOT_BY_QEMU = auto()
    """While a VM has it open, its QEMU must create and delete the snapshots, not the storage."""
    RESIZE = auto()
    RESIZE_BY_QEMU = auto()
    """While a VM has it open, only its QEMU resizes it. Otherwise the storage does, and QEMU is notified."""
    TEMPLATE = auto()
    LINKED_CLONE = auto()
    TEMPORARY_CLONE = auto()
    """A snapshot can be cloned, but not for users: the clone's ID does not show what it depends on."""
    COPY = auto()
    """This state can be opened for reading."""
    GROWS_ON_WRITE = auto()
    """A write beyond the end extends it, so saved RAM needs no size in advance."""
    DIRECT_IO = auto()
    """Bypassing the page cache is a safe default."""
    IO_URING = auto()
    """io_uring is a safe default."""
    VISIBLE_USE = auto()
    """`Driver.is_open` also sees other nodes' use of a shared volume."""


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeInfo:
    """Sizes in bytes: ``size`` as the guest sees it, ``used`` on the disk."""

    format: str
    size: int
    used: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Transfer:
    """What a stream of ``pvesm export`` and ``import`` contains."""

    with_snapshots: bool = False
    snapshot: str | None = None
    """The state to send. For formats that carry snapshots: the newest of them."""
    base: str | None = None
    """The stream has only the changes since this snapshot, which the target must have."""
    snapshot_list: tuple[str, ...] = ()
    """The snapshots to include, oldest first, for storages that do not record their order."""


@dataclass(frozen=True, slots=True)
class SnapshotIdentity:
    """``id`` stays the same when the snapshot is sent to another node. ``timestamp``: Unix time."""

    name: str
    id: str
    timestamp: int


class Driver(ABC):
    """One storage on this node. Constructing it does no I/O.

    `Storages` calls `activate` before any method that does I/O except `flush` and `deactivate_volume`, and
    checks content types, formats and `features` first. Drivers take `lock` themselves.
    """

    def __init__(self, name: str, storage: Storage, host: Host) -> None:
        self.name = name
        self.storage = storage
        self.host = host

    # The storage

    def check_options(self) -> None:  # noqa: B027 - optional
        """Refuse a new or changed storage whose options cannot work on any node. No I/O."""

    def on_add(self, secrets: Mapping[str, str]) -> Mapping[str, str]:
        """Prepare a new storage before it is activated; return further keys for its section.

        ``secrets``: the parameters that are kept out of storage.cfg, such as ``keyring``. This is also called
        on a node that may not use the storage.
        """
        self.on_change(secrets)
        return {}

    def after_add(self) -> None:  # noqa: B027 - optional
        """Delete what `on_add` has kept for another attempt: the storage is now in storage.cfg."""

    def on_change(self, secrets: Mapping[str, str]) -> None:  # noqa: B027 - optional
        """Store the secrets that were given."""

    def change_secrets(self, secrets: Mapping[str, str], deleted: Collection[str]) -> Mapping[str, str]:
        """Called for every change, with the options that it deletes. Return further keys for the section."""
        if secrets:
            self.on_change(secrets)
        return {}

    def generated_secrets(self) -> Mapping[str, str]:
        """Return the secrets that a caller who has just set them gets back."""
        return {}

    def recovery_sheet(self) -> str:
        """Return what an admin needs to reach the backups after the cluster is lost."""
        raise StorageError(f"storage '{self.name}' is not of type 'restic' or 'pbs'")

    def on_remove(self) -> None:  # noqa: B027 - optional
        """Delete the storage's secrets, but none of its data."""

    def secret_files(self) -> tuple[str, ...]:
        """Return the files below /etc/pve that `on_add` may write; they are restored if adding fails."""
        return ()

    @abstractmethod
    def activate(self) -> None:
        """Make the storage usable, or raise. Idempotent, and cheap if it is already active."""

    def activate_unattended(self) -> None:
        """Activate for the status daemon: no user asked for it, and slow checks are affordable."""
        self.activate()

    def check_serving(self) -> None:
        """Activate the storage, and raise unless it serves I/O from the right file system."""
        self.activate()

    def check_writable(self) -> None:  # noqa: B027 - optional
        """Raise if this node cannot write guests' disks to the active storage. Cheap; touches no volume.

        A full storage passes, and so does one that is not meant for disks.
        """

    def require_identity(self) -> None:
        """Raise unless this type implements `accept_identity`. Changes nothing."""
        if type(self).accept_identity is Driver.accept_identity:
            self.accept_identity()

    def accept_identity(self) -> None:
        """Take what this node finds in the storage's place as the storage from now on."""
        raise StorageError(f"storages of type '{self.storage.kind}' have no recorded identity")

    def check_identity(self, volume: VolumeName) -> None:  # noqa: B027 - optional
        """Raise if this node has another share or LUN in place of the volume's. An inactive one passes."""

    def check_reachable(self, volume: VolumeName) -> None:  # noqa: B027 - optional
        """Raise StalledError if the part of the storage that has this volume does not respond."""

    @abstractmethod
    def list_volumes(self, vmid: int | None = None) -> list[Volume]:
        """List the volumes with a constant number of tool calls. ``vmid``: others may be left out."""

    def allocations(self, volumes: Sequence[Volume], deadline: float) -> Allocations:
        """Measure what the listed ``volumes`` really take, until the monotonic time ``deadline``."""
        return Allocations(volumes=as_listed(volumes, "used"))

    # Names; no I/O

    def formats(self) -> tuple[str, ...]:
        """Return the formats in which disks can be allocated, the default first."""
        return disk_formats(self.storage.kind)

    def container_format(self, size: int) -> str:
        """Return the format of a container's new volume: ``raw``, or ``subvol`` for a directory tree."""
        return "subvol" if size == 0 and "subvol" in self.formats() else "raw"

    def snapshot_file_system(self, volume: VolumeName, snapshot: str) -> tuple[str, str] | None:
        """Return type and source with which to mount a snapshot that `map_volume` cannot provide."""
        return None

    @abstractmethod
    def parse_name(self, name: str) -> VolumeName:
        """Parse the part of a volume ID after the storage.

        What it accepts must equal `names.parse_any_name`, on which permission checks rely.
        """

    def parse_new_name(self, vmid: int, name: str) -> VolumeName:
        """Parse the name that ``pvesm alloc`` was given for a disk of guest ``vmid``."""
        volume = self.parse_name(name)
        if volume.owner != vmid or volume.is_base or volume.base is not None:
            raise StorageError(f"illegal name '{name}' - should be 'vm-{vmid}-*'")
        return volume

    @abstractmethod
    def volume_name(self, vmid: int, stem: str, form: str) -> VolumeName:
        """Return this storage's name for a guest's volume. ``stem``: such as ``vm-100-cloudinit``."""

    @abstractmethod
    def features(self, volume: VolumeName, snapshot: str | None = None) -> frozenset[Feature]:
        """Return what can be done with a volume or one of its snapshots."""

    @abstractmethod
    def location(self, volume: VolumeName, snapshot: str | None = None) -> Location:
        """Return where a volume is found once it is active, whether or not it exists.

        A qcow2 image contains its snapshots: their location is the image's.
        """

    # Volumes

    @abstractmethod
    def allocate(
        self, vmid: int, size: int, form: str, volume: VolumeName | None = None, *, thin: bool = False
    ) -> VolumeName:
        """Create a disk of at least ``size``. Raises VolumeExistsError if ``volume`` is taken.

        ``volume``: None for the next free name. ``thin``: preallocate nothing unless configured to.
        """

    @abstractmethod
    def free(self, volume: VolumeName) -> bool:
        """Delete a volume with its snapshots; return whether it existed. Refuses what `check_unused` does."""

    def check_unused(self, volume: VolumeName) -> None:  # noqa: B027 - optional
        """Raise VolumeInUseError if linked clones depend on the volume, or other data is nested in it."""

    @abstractmethod
    def info(self, volume: VolumeName) -> VolumeInfo:
        """Return format and sizes, also of an inactive volume; raise VolumeMissingError if there is none."""

    def check_exists(self, volume: VolumeName) -> None:
        """Raise what `info` does, but never activate the volume: another node may be using it."""
        self.info(volume)

    @abstractmethod
    def is_open(self, volume: VolumeName) -> bool:
        """Return whether a process has the volume open; False if it does not exist."""

    def is_open_elsewhere(self, volume: VolumeName) -> bool:
        """Return whether the storage sees a client other than this node's own mapping of the volume."""
        return False

    def has_breakable_lock(self, volume: VolumeName) -> bool:
        """Return whether every writer holds a lock, so that `break_lock` ends its writes."""
        return False

    def break_lock(self, volume: VolumeName) -> list[str]:
        """Take a volume's write lock from a dead or frozen client, and block it; return its addresses."""
        return []

    def is_active(self, volume: VolumeName, snapshot: str | None = None) -> bool:
        """Return whether its location can be opened without `activate_volume`."""
        return True

    def activate_volume(self, volume: VolumeName, snapshot: str | None = None) -> Location:
        """Make the volume's location usable on this node. Idempotent."""
        return self.location(volume, snapshot)

    def map_volume(self, volume: VolumeName, snapshot: str | None = None) -> Path:
        """Activate the volume for a program other than QEMU, and return its path on this node."""
        path = local_path(self.activate_volume(volume, snapshot))
        if path is None:
            raise self.unsupported(volume, "opened by a path")
        return path

    def deactivate_volume(self, volume: VolumeName, snapshot: str | None = None) -> None:  # noqa: B027
        """Undo `activate_volume` and `map_volume`. Idempotent; the volume may be gone.

        Raises VolumeInUseError if the volume stays active because a process has it open.
        """

    @abstractmethod
    def flush(self, volume: VolumeName) -> None:
        """Write to stable storage what another process of this node wrote to the volume."""

    @contextmanager
    def sparse_source(self, volume: VolumeName, snapshot: str | None, size: int) -> Iterator[str | None]:
        """Yield a qcow2 view of an active volume from which ``qemu-img`` reads only the data, or None."""
        yield None

    def resize(self, volume: VolumeName, size: int) -> None:
        """Grow a disk to at least ``size``; the new part reads as zeros. Never shrinks it."""
        raise self.unsupported(volume, "resized")

    def next_free_name(self, vmid: int, form: str) -> VolumeName:
        """Return the name that `allocate` would choose now. It is not reserved."""
        raise StorageError(f"storages of type '{self.storage.kind}' cannot give a volume to another guest")

    def rename(self, volume: VolumeName, new: VolumeName) -> None:
        """Rename a disk that is not a base. After a crash it has exactly one of the two names.

        Raises VolumeExistsError if ``new`` is taken, VolumeInUseError if the disk is open. Its snapshots
        follow; a driver that cannot rename them in the same step refuses.
        """
        raise self.unsupported(volume, "renamed")

    def attributes(self, volume: VolumeName) -> Volume:
        """Return a backup's ``notes`` and ``protected``, where they are set."""
        return {}

    def annotate(self, volume: VolumeName, notes: str | None, protected: bool | None) -> None:
        """Change the `attributes`; None leaves one as it is."""
        raise StorageError("only backups have notes and protection")

    # Snapshots

    def duplicate(self, volume: VolumeName, new: VolumeName) -> None:
        """Copy a disk that is not in use, sharing blocks if possible. Either one can be deleted afterwards.

        ``new`` exists only once it is complete and flushed.
        """
        raise self.unsupported(volume, "duplicated")

    def room_for_writes(self, volumes: Sequence[VolumeName]) -> int | None:
        """Return the bytes by which these disks can grow together; None if writes allocate nothing."""
        return None

    def list_snapshots(self, volume: VolumeName) -> list[str]:
        """List the snapshot names, even while a guest uses the volume."""
        raise self.unsupported(volume, "snapshotted")

    def snapshot_time(self, volume: VolumeName, name: str) -> int | None:
        """Return when a snapshot was created, by this host's clock; None if that is not known."""
        return None

    def create_snapshot(self, volume: VolumeName, name: str) -> None:
        raise self.unsupported(volume, "snapshotted")

    def delete_snapshot(self, volume: VolumeName, name: str) -> None:
        raise self.unsupported(volume, "snapshotted")

    def check_snapshot_removal(self, volume: VolumeName, name: str) -> None:  # noqa: B027 - optional
        """Raise if `delete_snapshot` would be refused. The snapshot may be missing."""

    def check_rollback(self, volume: VolumeName, name: str) -> None:
        """Raise if `rollback` would be refused, so that no disk of a guest is rolled back alone."""
        if name not in self.list_snapshots(volume):
            raise StorageError(f"volume '{self.volid(volume)}' has no snapshot '{name}'")

    def rollback(self, volume: VolumeName, name: str) -> None:
        """Return a volume that no guest uses to a snapshot, which stays."""
        raise self.unsupported(volume, "rolled back")

    def restore(self, volume: VolumeName, name: str) -> None:
        """Like `rollback` for a disk, but all later snapshots stay too. Not atomic; repeatable."""
        self.rollback(volume, name)

    # Replication by snapshots

    def replication_format(self, volume: VolumeName) -> str | None:
        """Return the stream format for the changes between two snapshots, if there is one. No I/O."""
        return None

    def snapshot_stream_obstacle(self, volume: VolumeName) -> str | None:
        """Return why this volume cannot be sent with snapshots, although `export_formats` offers that."""
        return None

    def place(self, volume: VolumeName) -> str:
        """Return the volume's dataset or path, whichever storage names it and whether or not it exists."""
        raise self.unsupported(volume, "replicated")

    def identify_snapshots(self, volume: VolumeName) -> list[SnapshotIdentity]:
        """List the snapshots, oldest first."""
        raise self.unsupported(volume, "replicated")

    def is_modified(self, volume: VolumeName) -> bool:
        """Return whether the volume may hold data that none of its snapshots has."""
        raise self.unsupported(volume, "replicated")

    def unchanged_since(self, snapshots: Mapping[VolumeName, str]) -> dict[VolumeName, str]:
        """Return `SnapshotIdentity.id` for the volumes that have had no flushed write since that snapshot.

        It leaves out those for which that is unknown, and runs no tool for each volume.
        """
        return {}

    def revert(self, volume: VolumeName, name: str) -> None:
        """Like `rollback`, but delete our own later snapshots. Raises ForeignSnapshotError."""
        self.rollback(volume, name)

    def check_revert(self, volume: VolumeName, name: str) -> None:  # noqa: B027 - optional
        """Raise ForeignSnapshotError if `revert` would."""

    # Templates

    def make_base(self, volume: VolumeName) -> VolumeName:
        """Turn a disk into a template's read-only base, and return its new name."""
        raise self.unsupported(volume, "turned into a template's disk")

    def clone(self, volume: VolumeName, vmid: int, snapshot: str | None = None) -> VolumeName:
        """Create a linked clone for guest ``vmid`` under its next free name."""
        raise self.unsupported(volume, "cloned without a copy")

    def clone_image(self, image: CachedImage, vmid: int) -> VolumeName | None:
        """Create an independent disk that shares the blocks of an image; None if this type cannot."""
        return None

    def forget_image(self, name: str) -> None:  # noqa: B027 - optional
        """Delete what `clone_image` has kept of an image. No disk depends on it."""

    # Streams

    @abstractmethod
    def export_formats(self, volume: VolumeName, transfer: Transfer) -> tuple[str, ...]:
        """Return the stream formats in which the volume can be sent, the best first. No I/O."""

    @abstractmethod
    def import_formats(self, volume: VolumeName, transfer: Transfer) -> tuple[str, ...]:
        """Return the stream formats from which the volume can be created. No I/O."""

    @abstractmethod
    def export_volume(self, volume: VolumeName, form: str, out: int, transfer: Transfer) -> None:
        """Write a stream in one of the `export_formats` to the descriptor ``out``."""

    @abstractmethod
    def import_volume(
        self, volume: VolumeName, form: str, source: int, transfer: Transfer, *, allow_rename: bool = False
    ) -> VolumeName:
        """Create the volume from a stream in one of the `import_formats`; a short stream leaves nothing.

        ``allow_rename``: if the name is taken, use the owner's next free one.
        """

    # For subclasses

    def volid(self, volume: VolumeName) -> str:
        return f"{self.name}:{volume.id}"

    def unsupported(self, volume: VolumeName, action: str) -> StorageError:
        return StorageError(
            f"volume '{self.volid(volume)}' cannot be {action}: storages of type '{self.storage.kind}' do not"
            f" support that for format '{volume.format}'"
        )

    def check_content(self, content: str) -> None:
        """Refuse a content type that the storage is not configured for."""
        contents = self.storage.contents
        if content not in contents and not (content == "images" and "rootdir" in contents):
            raise StorageError(f"storage '{self.name}' does not support content type '{content}'")

    @contextmanager
    def activated(self, volume: VolumeName, snapshot: str | None = None) -> Iterator[Location]:
        """Activate a volume for the block, and deactivate it afterwards unless it was active before."""
        was_active = self.is_active(volume, snapshot)
        location = self.activate_volume(volume, snapshot)
        try:
            yield location
        finally:
            if not was_active:
                try:
                    self.deactivate_volume(volume, snapshot)
                except StorageError as err:  # must not hide the block's result
                    self.host.out.error(f"volume '{self.volid(volume)}' stays active: {err}")

    @contextmanager
    def lock(self) -> Iterator[None]:
        """Hold the storage's lock, which is cluster-wide if the storage is shared. Not reentrant."""
        path = self.host.settings.at(f"/var/lock/pve-manager/pve-storage-{self.name}")
        with raising(StorageError, CfsError, LockTimeoutError):
            if self.storage.shared:
                name = f"storage-{self.name}"
                with self.host.cfs.lock(name, timeout=LOCK_SECONDS, waiting=self.host.out.error):
                    yield
            else:
                with file_lock(path, LOCK_SECONDS, clock=self.host.clock):
                    yield
