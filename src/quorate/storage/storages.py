"""Access to a node's storages by volume ID. Each storage is validated and activated before use.

storages = Storages(host)
volid = storages.allocate("local", 106, 4 << 30)        # local:106/vm-106-disk-0.raw
storages.path(volid)                                    # /var/lib/vz/images/106/vm-106-disk-0.raw

`transfer.copier` and `transfer.volume_streams` move the content of volumes.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

from quorate.cfs.errors import CfsError
from quorate.config.lines import decode
from quorate.config.storage import FILE, Storage, parse_storages, skipped_storages
from quorate.node.host import Host
from quorate.storage.backends.cached_image import CachedImage
from quorate.storage.backends.files.directory import DirectoryDriver
from quorate.storage.backends.files.retained import emptied_afterwards
from quorate.storage.backends.table import DRIVERS, load_driver
from quorate.storage.content.listing import listed_volumes
from quorate.storage.driver import Driver, Feature, Volume, VolumeInfo
from quorate.storage.location import Location, filename
from quorate.storage.names import (
    FILES,
    StorageError,
    VolumeId,
    VolumeInUseError,
    VolumeName,
    parse_volume_id,
    stem_of,
)
from quorate.storage.own_snapshots import OwnSnapshots
from quorate.storage.references import check_references, is_exposed
from quorate.storage.replicas.guard import ReplicaGuard
from quorate.storage.traits import traits_of
from quorate.storage.usage import Directory, local_storages
from quorate.storage.volumes import KINDS, place_of

if TYPE_CHECKING:
    from quorate.storage.backends.restic.repository import Repository


class Storages:
    """The node's storages, accessed by volume ID. Sizes are bytes. All methods raise StorageError."""

    def __init__(self, host: Host, known: Mapping[str, Storage] | None = None) -> None:
        """``known``: storage definitions to use instead of those in storage.cfg."""
        self.host = host
        self._known = known
        self.replica_guard = ReplicaGuard(host, self.driver)

    def storage(self, name: str, node: str | None = None) -> Storage:
        """Return a storage's definition, after checking that ``node`` (None: this node) may use it."""
        found = self.definitions().get(name)
        if found is None:
            cause = skipped_storages(self._text()).get(name) if self._known is None else None
            raise StorageError(
                f"storage '{name}' " + (f"is invalid ({cause})" if cause else "does not exist")
            )
        if found.disabled:
            raise StorageError(f"storage '{name}' is disabled")
        if not found.is_for(node or self.host.node):
            raise StorageError(f"storage '{name}' is not available on node '{node or self.host.node}'")
        return found

    def definitions(self) -> Mapping[str, Storage]:
        """Return all storages of the cluster."""
        return self._known if self._known is not None else parse_storages(self._text())

    def names(self) -> list[str]:
        """List the storages that this node may use and whose volumes it can list, except repositories."""
        found = [each for each in self.definitions().items() if not traits_of(each[1].kind).is_repository]
        return [name for name, each in found if each.is_for(self.host.node) and each.kind in DRIVERS]

    def activate(self, name: str) -> None:
        """Activate a storage so that it is ready for use."""
        self.driver(name).activate()

    def driver(self, name: str, node: str | None = None) -> Driver:
        """Return the driver of a storage. With another ``node``, use only its methods that do no I/O."""
        return load_driver(name, self.storage(name, node), self.host)

    def directory(self, name: str, content: str) -> Path:
        """Activate a storage, and return its directory for a content type."""
        driver = self.driver(name)
        driver.check_content(content)
        if not isinstance(driver, DirectoryDriver):
            raise StorageError(f"storage '{name}' holds no files")
        driver.activate()
        return driver.content_directory(content)

    def repository(self, name: str) -> Repository:
        """Return the repository of a restic storage. No I/O."""
        from quorate.storage.backends.restic.repository import Repository

        if not traits_of((storage := self.storage(name)).kind).is_maintained:
            raise StorageError(f"storage '{name}' is not of type 'restic'")
        return Repository(self.host, name, storage)

    def mount_all(self) -> dict[str, str]:
        """Try to activate all storages that need a mount; return the error messages by storage name."""
        missing = {}
        for found in local_storages(self.definitions(), self.host.node):
            if isinstance(found.place, Directory) and found.place.mountpoint is not None:
                try:
                    self.activate(found.name)
                except StorageError as err:
                    missing[found.name] = str(err)
        return missing

    def resolve(self, volid: str) -> tuple[Driver, VolumeName]:
        """Return a volume's driver and parsed name. No I/O on the storage."""
        found = parse_volume_id(volid)
        driver = self.driver(found.storage)
        return driver, driver.parse_name(found.name)

    def resolve_active(self, volid: str) -> tuple[Driver, VolumeName]:
        """As `resolve`, and activate the storage."""
        driver, volume = self.resolve(volid)
        driver.activate()
        return driver, volume

    def resolve_checked(self, volid: str) -> tuple[Driver, VolumeName]:
        """As `resolve_active`, before a program follows the image's header as root."""
        driver, volume = self.resolve_active(volid)
        if is_exposed(self.host.cfs, volume):
            check_references(self.host.cfs, volume, driver.location(volume))
        return driver, volume

    # Without I/O on the storage

    def path(self, volid: str) -> str:
        """Return the name by which QEMU's tools open a volume once it is active, whether or not it exists."""
        return filename(self.location(volid))

    def iso_at(self, path: str) -> str | None:
        """Return the volume ID of the ISO image that is stored at ``path``; None if no storage has it."""
        file = Path(path)
        if FILES["iso"].fullmatch(file.name) is None or not file.name.isprintable():
            return None
        for name, storage in self.definitions().items():
            usable = storage.is_for(self.host.node) and not storage.disabled and "iso" in storage.contents
            has_files = storage.kind in KINDS and "path" in storage.options
            if usable and has_files and file.parent == self.host.settings.at(str(place_of(storage, "iso"))):
                return f"{name}:iso/{file.name}"
        return None

    def location(self, volid: str, snapshot: str | None = None) -> Location:
        """Return where a volume is once it is active, whether or not it exists."""
        driver, volume = self.resolve(volid)
        return driver.location(volume, snapshot)

    def features(self, volid: str, snapshot: str | None = None) -> frozenset[Feature]:
        """Return what can be done with a volume or one of its snapshots."""
        driver, volume = self.resolve(volid)
        return driver.features(volume, snapshot)

    def disk_format(self, storage: str, preferred: str | None = None, node: str | None = None) -> str:
        """Return ``preferred`` if the storage can allocate disks in that format, otherwise its default."""
        possible = self.driver(storage, node).formats()
        if not possible:
            raise StorageError(f"storage '{storage}' cannot allocate volumes: choose one that it lists")
        return preferred if preferred is not None and preferred in possible else possible[0]

    def volume_id(self, storage: str, vmid: int, stem: str, form: str, node: str | None = None) -> str:
        """Return the ID that a guest's volume has on a storage. ``stem``: such as ``vm-100-cloudinit``."""
        return str(VolumeId(storage, self.driver(storage, node).volume_name(vmid, stem, form).id))

    def counterpart(self, volid: str, storage: str, form: str, node: str | None = None) -> str:
        """Return the ID that a copy of a guest's disk, in format ``form``, has on another storage."""
        _, volume = self.resolve(volid)
        if volume.owner is None:
            raise StorageError(f"volume '{volid}' belongs to no guest")
        return self.volume_id(storage, volume.owner, stem_of(volume), form, node)

    def supports_io_uring(self, volid: str) -> bool:
        """Return whether io_uring is a safe default for QEMU's access to a volume."""
        return Feature.IO_URING in self.features(volid)

    def has_shared_locks(self, volid: str) -> bool:
        """Return False if `is_open`, and QEMU itself, cannot see that another node uses a disk."""
        driver, volume = self.resolve(volid)
        return not driver.storage.shared or Feature.VISIBLE_USE in driver.features(volume)

    def check_snapshots(self, volid: str) -> None:
        """Refuse a disk that does not support snapshots."""
        driver, volume = self.resolve(volid)
        if Feature.SNAPSHOT in driver.features(volume):
            return
        if "qcow2" in driver.formats() and volume.format != "qcow2":
            raise StorageError(
                f"can't snapshot this image format: '{volid}' is '{volume.format}', not 'qcow2'"
            )
        raise driver.unsupported(volume, "snapshotted")

    # Volumes

    def allocate(
        self,
        storage: str,
        vmid: int,
        size: int,
        *,
        format: str | None = None,  # noqa: A002
        name: str | None = None,
        stem: str | None = None,
        thin: bool = False,
    ) -> str:
        """Create a guest's disk and return its volume ID. It is flushed, inactive and reads as zeros.

        The storage may round the size up: `info` returns the real one. ``name``: in the storage's own syntax;
        ``stem``: without a format suffix, for any storage; neither: the next free name. ``thin``: preallocate
        nothing unless the storage is configured to; for the target of a copy or mirror, whose cost should
        depend on the data and not on the size.
        """
        driver = self.driver(storage)
        given = None
        if name is not None:
            given = driver.parse_new_name(vmid, name)
            if format not in (None, given.format):
                raise StorageError(f"illegal name '{name}' - wrong extension for format '{format}'")
        form = given.format if given is not None else format or self.disk_format(storage)
        driver.check_content("images")
        if form not in driver.formats():
            possible = f" (possible: {', '.join(driver.formats())})" if driver.formats() else ""
            raise StorageError(f"storage '{storage}' does not support disks of format '{form}'{possible}")
        if stem is not None:
            given = driver.volume_name(vmid, stem, form)
        driver.activate()
        return self.replica_guard.forget(driver.volid(driver.allocate(vmid, size, form, given, thin=thin)))

    def clone_image(self, storage: str, image: CachedImage, vmid: int) -> str | None:
        """Create a disk of the image's size without a copy, if the storage can, and return its volume ID."""
        driver = self.driver(storage)
        driver.check_content("images")
        driver.activate()
        volume = driver.clone_image(image, vmid)
        return None if volume is None else self.replica_guard.forget(driver.volid(volume))

    def activate_volume(
        self, volid: str, snapshot: str | None = None, *, read_only: bool = False
    ) -> Location:
        """Make a volume usable on this node, until `deactivate_volume`. Idempotent.

        ``read_only``: the caller will not write to it, so that its replication can stay incremental.
        """
        driver, volume = self.resolve_checked(volid)
        self.replica_guard.before_use(volid, writes=not read_only and snapshot is None)
        return driver.activate_volume(volume, snapshot)

    def map_volume(self, volid: str, snapshot: str | None = None) -> Path:
        """Like `activate_volume`, for a program other than QEMU: return a path on this node."""
        driver, volume = self.resolve_checked(volid)
        self.replica_guard.before_use(volid, writes=snapshot is None)
        return driver.map_volume(volume, snapshot)

    def snapshot_file_system(self, volid: str, snapshot: str) -> tuple[str, str] | None:
        """Return type and source with which to mount a snapshot that `map_volume` cannot provide."""
        driver, volume = self.resolve_active(volid)
        return driver.snapshot_file_system(volume, snapshot)

    def deactivate_volume(self, volid: str, snapshot: str | None = None) -> None:
        """Release a volume on this node. Idempotent; raises VolumeInUseError if it is still open.

        This also works on a storage that was disabled or restricted to other nodes while the volume was used.
        """
        found = parse_volume_id(volid)
        storage = self.definitions().get(found.storage) or self.storage(found.storage)
        driver = load_driver(found.storage, storage, self.host)
        driver.deactivate_volume(driver.parse_name(found.name), snapshot)

    @contextmanager
    def activated(
        self, volid: str, snapshot: str | None = None, *, read_only: bool = False
    ) -> Iterator[Location]:
        """Activate a volume for the block, and deactivate it afterwards unless it was active before."""
        driver, volume = self.resolve_checked(volid)
        with (
            self.replica_guard.using(volid, writes=not read_only and snapshot is None),
            driver.activated(volume, snapshot) as location,
        ):
            yield location

    def flush(self, volid: str) -> None:
        """Write a volume and its directory entry to stable storage.

        Call this after another process filled the volume, before a config names it or its source is deleted.
        """
        driver, volume = self.resolve(volid)
        driver.flush(volume)

    def free(self, volid: str) -> bool:
        """Delete a volume with its snapshots; return whether it existed."""
        driver, volume = self.resolve_active(volid)
        with emptied_afterwards(self.host, driver, volume):
            existed = driver.free(volume)
        if driver.replication_format(volume) is not None:
            OwnSnapshots(self.host.settings, driver.place(volume)).forget()
        self.replica_guard.forget(volid)
        return existed

    def check_unused(self, volid: str) -> None:
        """Raise VolumeInUseError if linked clones depend on the volume, or other data is nested in it."""
        driver, volume = self.resolve(volid)
        if volume.is_base or volume.format == "subvol" or not isinstance(driver, DirectoryDriver):
            driver.activate()
            driver.check_unused(volume)

    def is_open(self, volid: str) -> bool:
        """Return whether a process has a disk open; raise StorageError if that cannot be determined.

        Unless `has_shared_locks`, False only means that no process of this node has it open.
        """
        driver, volume = self.resolve_active(volid)
        return driver.is_open(volume)

    def is_open_elsewhere(self, volid: str) -> bool:
        """Return whether the storage sees a client of a disk that no process of this node has open."""
        driver, volume = self.resolve_active(volid)
        return driver.is_open_elsewhere(volume)

    def has_breakable_lock(self, volid: str) -> bool:
        """Return whether `break_lock` ends the writes of any client. It does not activate the storage."""
        driver, volume = self.resolve(volid)
        return driver.has_breakable_lock(volume)

    def break_lock(self, volid: str) -> list[str]:
        """Take a disk's write lock from a client of a fenced node; return that client's addresses."""
        driver, volume = self.resolve_active(volid)
        return driver.break_lock(volume)

    def info(self, volid: str) -> VolumeInfo:
        """Return format and sizes; raise VolumeMissingError if the storage has no such volume."""
        driver, volume = self.resolve_active(volid)
        return driver.info(volume)

    def check_identity(self, volid: str) -> None:
        """Refuse a volume for which this node has another share or LUN than the configured one."""
        try:
            driver, volume = self.resolve(volid)
        except StorageError:
            return  # a path, or a volume that no driver of this node can have opened
        driver.check_identity(volume)

    def check_base(self, volid: str) -> None:
        """Refuse an ID with a base image that the volume does not have: it would be a second name for it."""
        driver, volume = self.resolve_active(volid)
        if volume.base is not None and all(
            row["volid"] != volid for row in driver.list_volumes(volume.owner)
        ):
            raise StorageError(
                f"volume '{volume.file}' is not a linked clone of '{volume.base}': use the ID that"
                f" 'pvesm list {parse_volume_id(volid).storage}' shows"
            )

    def resize(self, volid: str, size: int) -> None:
        """Grow a disk. With `Feature.RESIZE_BY_QEMU`, no VM may have it open."""
        driver, volume = self.resolve_checked(volid)
        if Feature.RESIZE not in driver.features(volume):
            raise driver.unsupported(volume, "resized")
        with self.replica_guard.preserving(volid):
            driver.resize(volume, size)

    def reassigned_id(self, volid: str, vmid: int) -> str:
        """Return a volume ID that is free now, and that makes guest ``vmid`` the owner after `rename`."""
        driver, volume = self.resolve_active(volid)
        return driver.volid(replace(driver.next_free_name(vmid, volume.format), base=volume.base))

    def rename(self, volid: str, new: str) -> None:
        """Atomically rename a disk that is not in use, within its storage and format."""
        driver, volume = self.resolve_checked(volid)
        storage, name = parse_volume_id(new)
        target = driver.parse_name(name)
        if volume.content != "images" or volume.is_base or target.is_base:
            raise StorageError(
                f"volume '{volid}' cannot be renamed: only disks of guests, and no base images"
            )
        if (storage, target.content, target.format) != (driver.name, "images", volume.format):
            raise StorageError(f"volume '{volid}' cannot be renamed to '{new}': storage and format must stay")
        driver.info(volume)
        if driver.is_open(volume):
            raise VolumeInUseError(f"unable to rename volume '{volid}': it is in use")
        self.replica_guard.before_use(volid, writes=True)
        driver.rename(volume, target)
        self.replica_guard.forget(volid)
        self.replica_guard.forget(new, keep_owner=True)

    def volumes(self, name: str, *, content: str | None = None, vmid: int | None = None) -> list[Volume]:
        """List the content of a storage, as the API returns it."""
        return listed_volumes(self.driver(name), content, vmid)

    def attributes(self, volid: str) -> dict[str, object]:
        """Return a backup's ``notes`` and ``protected``; empty for other volumes."""
        driver, volume = self.resolve(volid)
        return driver.attributes(volume)

    def annotate(self, volid: str, *, notes: str | None = None, protected: bool | None = None) -> None:
        """Set a backup's notes and protection flag; None leaves a value unchanged."""
        driver, volume = self.resolve_active(volid)
        driver.annotate(volume, notes, protected)

    # Snapshots and templates

    def snapshots(self, volid: str) -> list[str]:
        """List all snapshot names of a disk, including other tools'. Works while a guest uses the disk."""
        self.check_snapshots(volid)
        driver, volume = self.resolve_checked(volid)
        return driver.list_snapshots(volume)

    def snapshot_time(self, volid: str, name: str) -> int | None:
        """Return when a snapshot was created; None if the storage does not record that."""
        driver, volume = self.resolve_checked(volid)
        return driver.snapshot_time(volume, name)

    def snapshot(self, volid: str, action: str, name: str) -> None:
        """``create``, ``roll back to``, ``restore`` (see `Driver.restore`) or ``delete`` a snapshot.

        No guest may use the disk during a rollback, nor at all if it has `Feature.SNAPSHOT_BY_QEMU`.
        """
        self.check_snapshots(volid)
        driver, volume = self.resolve_checked(volid)
        actions = {
            "create": driver.create_snapshot,
            "roll back to": driver.rollback,
            "restore": driver.restore,
            "delete": driver.delete_snapshot,
        }
        is_write = action in ("roll back to", "restore")
        is_replicable = not is_write and driver.replication_format(volume) is not None
        own = OwnSnapshots(self.host.settings, driver.place(volume)) if is_replicable else None
        with (
            self.replica_guard.using(volid, writes=True) if is_write else self.replica_guard.preserving(volid)
        ):
            actions[action](volume, name)
        if own is not None:
            try:
                own.note_created(name, exists=action == "create")
            except StorageError as err:  # deleting a snapshot may be the fix for a full disk
                self.host.out.error(f"snapshot '{name}' of '{volid}' is not recorded: {err}")

    def check_snapshot_removal(self, volid: str, name: str) -> None:
        """Raise if deleting a snapshot would be refused. Check all disks before changing the first."""
        driver, volume = self.resolve_active(volid)
        driver.check_snapshot_removal(volume, name)

    def check_rollback(self, volid: str, name: str) -> None:
        """Raise if a rollback would be refused. Check all disks of a guest before changing the first."""
        self.check_snapshots(volid)
        driver, volume = self.resolve_active(volid)
        driver.check_rollback(volume, name)

    def make_base(self, volid: str) -> str:
        """Convert a disk to a template's base image for linked clones; return its new volume ID."""
        driver, volume = self.resolve_checked(volid)
        if Feature.TEMPLATE not in driver.features(volume):
            raise StorageError(f"volume '{volid}' cannot become a template's")
        self.replica_guard.before_use(volid, writes=True)
        base = driver.volid(driver.make_base(volume))
        self.replica_guard.forget(volid)
        return base

    def clone(self, volid: str, vmid: int, snapshot: str | None = None) -> str:
        """Create a linked clone of a template's disk or of a snapshot for another guest; return its ID."""
        driver, volume = self.resolve(volid)
        if Feature.LINKED_CLONE not in driver.features(volume, snapshot):
            if snapshot is None and not volume.is_base:
                raise StorageError(f"volume '{volid}' is not a template's: only those have linked clones")
            raise driver.unsupported(volume, "cloned without a copy")
        driver.activate()
        self.replica_guard.before_use(volid, writes=False)
        return self.replica_guard.forget(driver.volid(driver.clone(volume, vmid, snapshot)))

    def _text(self) -> str:
        try:
            return decode(self.host.cfs.read(FILE))
        except FileNotFoundError:
            return ""
        except CfsError as err:
            raise StorageError(str(err)) from err
