"""The ext4 image in which a container's dataset or subvolume travels to another site, and returns.

It is a raw volume beside the tree. A run copies a snapshot's changed files into it; while the other site has
the container, it is the standby's disk. Hold `excluding_site_runs`. Everything raises QuorateError.
"""

from __future__ import annotations

import hashlib
from array import array
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import asdict, replace
from pathlib import Path
from typing import Any, Final

from quorate.base.dataclass import dataclass
from quorate.base.records import Record
from quorate.cfs.guest_records.identity import ensure_identity
from quorate.guests.core.errors import GuestError
from quorate.guests.core.replicas.errors import BusyError
from quorate.guests.core.replicas.lost_writes import keep_lost_writes
from quorate.guests.lxc.config.options import ROOTFS, MountPoint
from quorate.guests.lxc.disks import activation, file_systems, tree_changes
from quorate.guests.lxc.disks.mount_sources import Mount
from quorate.guests.lxc.disks.tree_changes import Changes, TreeState
from quorate.guests.lxc.disks.tree_copy import SOURCE, TARGET, TreeCopy, flush, opened_volume
from quorate.guests.lxc.disks.volumes import attached_volumes, failing
from quorate.guests.lxc.jail.sandbox import sandbox
from quorate.guests.qemu.write_tracking.bitmaps import store_of
from quorate.guests.replication.container.cuts import StateSnapshots, snapshot_name
from quorate.node.host import Host
from quorate.storage.names import StorageError, VolumeMissingError, stem_of, tree_image_id
from quorate.storage.replicas.paths import DURABLE, durable_directory
from quorate.storage.storages import Storages

UNLIMITED_SIZE: Final = 8 << 30
"""The least for a tree without a quota. At the other site the container has no more than its image."""
ALIGNMENT: Final = 64 << 20
"""No storage of the other site rounds this up."""
_NOBODY: Final = 0
"""The VMID under which volumes are mounted here: the container's stop must not wait for them."""
_NEVER: Final = 1 << 63
"""As `TreeState.finished`: no mtime is trusted, since a power cut may have left a copy without its data."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pairing:
    """Proves that an image is ours."""

    tree: str
    guest: str
    """Its identity."""
    size: int = 0
    """Of the image's file system; 0 until it has one."""
    wanted: int = 0
    state: str = ""
    """That of the last snapshot that was copied completely."""
    is_away: bool = False
    """The image may have the other site's data, and the tree has none that exists nowhere else."""


def attached_trees(conf: Mapping[str, str]) -> dict[str, str]:
    """Return the trees that a section mounts, by the IDs of their images. Pure."""
    volids = attached_volumes(conf).values()
    return {image: volid for volid in volids if (image := tree_image_id(volid)) != volid}


def recorded_images(host: Host, vmid: int | None = None) -> Iterator[TreeImage]:
    """Yield those of a guest, or all of this node."""
    for path in sorted(host.settings.at(DURABLE).glob(f"{vmid or '*'}/tree-*.json")):
        if (pairing := _read_pairing(path)) is not None:
            yield TreeImage(host, int(path.parent.name), pairing.tree)


class TreeImage:
    def __init__(self, host: Host, vmid: int, tree: str) -> None:
        self._host, self._storages, self.vmid = host, Storages(host), vmid
        self.tree, self.volid = tree, tree_image_id(tree)
        name = f"tree-{hashlib.sha256(self.volid.encode()).hexdigest()[:16]}"
        self._path = durable_directory(host.settings, vmid) / f"{name}.json"
        self._files = Record(self._path.with_suffix(".files"), StorageError, version=1)
        self.pairing = _read_pairing(self._path)

    def provide(self) -> None:
        """Create the image, or grow it to the tree's quota and to what the last run has asked for."""
        storages, guest = self._storages, ensure_identity(self._host.cfs, self.vmid).guest
        if self.pairing is None and self._size() is not None:
            raise GuestError(
                f"'{self.tree}' is sent through an image, whose name another volume has: if its data is not"
                f" needed, delete it with 'pvesm free {self.volid}'"
            )
        if self.pairing is None or self.pairing.guest != guest or self._size() is None:
            self._write(Pairing(tree=self.tree, guest=guest))
        assert self.pairing is not None
        size = max(storages.info(self.tree).size or UNLIMITED_SIZE, self.pairing.wanted)
        size, what = size + -size % ALIGNMENT, f"unable to prepare the image '{self.volid}'"
        if not self.pairing.size:
            self._files.write(None)
            storages.free(self.volid)
            driver, volume = storages.resolve(self.volid)
            storages.allocate(driver.name, self.vmid, size, format="raw", stem=stem_of(volume), thin=True)
            with activation.unmounted_device(self._host, _NOBODY, self.volid) as device:
                file_systems.create(device, (0, 0), what)
        elif size > self.pairing.size:
            storages.resize(self.volid, max(size, self._size() or 0))
            with opened_volume(self._host, _NOBODY, MountPoint(ROOTFS, self.volid, {})):
                pass  # replays its journal; e2fsck would fail on a full image without lost+found
            with activation.unmounted_device(self._host, _NOBODY, self.volid) as device:
                file_systems.grow(device, what, is_checked=False)
        self._change(size=max(size, self.pairing.size), tree=self.tree)

    def snapshots(self) -> StateSnapshots:
        return StateSnapshots(*self._storages.resolve_active(self.tree))

    def equals_tree(self, state: str) -> bool:
        """Return whether the image was given that state, and nothing has written to the tree since."""
        driver, volume = self._storages.resolve_active(self.tree)
        is_packed = self.pairing is not None and bool(state) and self.pairing.state == state
        return is_packed and volume in driver.unchanged_since({volume: snapshot_name(state)})

    def pack(self, state: str, settled: float, *, compare: bool, may_leave: bool) -> None:
        """Give the image the files of the tree's snapshot for ``state``.

        ``settled``: a time before it. ``compare``: by content. ``may_leave``: `unpack` may follow.
        """
        assert self.pairing is not None
        known = None if compare or self.pairing.is_away else self._read_files("tree")
        with self._copying(self.tree, self.volid, snapshot_name(state)) as (source, target, copy):
            files, changes = self._scan(source, known, int(settled * 1e9))
            self._require_room(files)
            self._write_files(tree=known and known.common(files))  # the others are about to change
            self._change(state="", is_away=False)
            try:
                copy(changes if known else None)
            except GuestError as err:
                if "No space left" in str(err) and self.pairing.size < 2 * files.largest + ALIGNMENT:
                    self._ask_for(self.pairing.size * 3 // 2)
                raise
            image = self._scan(target, None)[0] if may_leave else None
        self._storages.flush(self.volid)
        self._write_files(tree=files, image=image)
        self._change(state=state)

    def leave(self) -> None:
        """Call before the image gets other data. Keeps a copy of a tree whose last writes it lacks."""
        host = self._host
        if self.pairing is None or self.pairing.is_away:
            return
        with suppress(VolumeMissingError):  # the tree was deleted
            self._storages.info(self.tree)
            if not self.equals_tree(self.pairing.state):
                name = keep_lost_writes(host, self.tree, int(host.clock.now()))
                host.out.line(f"'{self.tree}' has changes that were never sent: keeping them in '{name}'")
                with (store := store_of(host, self.vmid)).locked() as record:
                    if (entry := record.volumes.get(self.volid)) is not None:  # it has an older state
                        store.update({self.volid: replace(entry, written=False)})
        self._change(is_away=True)

    def unpack(self, attach: Callable[[], None]) -> None:
        """Give the tree the image's files, then call ``attach``. Repeatable until that has succeeded."""
        self.leave()
        assert self.pairing is not None
        size, quota = self._storages.info(self.volid).size, self._storages.info(self.tree).size
        if size > self.pairing.size and 0 < quota < size:  # the other site has resized it
            self._storages.resize(self.tree, size)
        with self._copying(self.volid, self.tree) as (source, target, copy):
            ours, theirs = self._read_files("tree"), self._read_files("image")
            if ours is None or theirs is None:
                copy(None)
            else:
                stale, changed = self._scan(target, ours)[1], self._scan(source, theirs)[1]
                replaced = {*stale.hidden, *stale.in_place, *changed.hidden}
                copy(Changes([path for path in changed.in_place if path not in replaced], sorted(replaced)))
            files = self._scan(target, None)[0]
        self._write_files(tree=files)
        attach()
        self._change(size=size, state="", is_away=False)

    def forget(self) -> None:
        """Make the image an ordinary volume."""
        with suppress(StorageError):  # the tree or its storage may be gone
            self.snapshots().discard()
        self._files.write(None)
        self._write(None)

    def _require_room(self, files: TreeState) -> None:
        assert self.pairing is not None
        has_quota = bool(self._storages.info(self.tree).size)
        if files.allocated > self.pairing.size * (0.9 if has_quota else 0.7):
            self._ask_for(int(files.allocated * (1.25 if has_quota else 2)))

    def _ask_for(self, size: int) -> None:
        """The other site has been told the size for this run."""
        self._change(wanted=size)
        raise BusyError(f"the image of '{self.tree}' is too small, and grows for the next run")

    @contextmanager
    def _copying(
        self, source: str, target: str, snapshot: str | None = None
    ) -> Iterator[tuple[Mount, Mount, Callable[[Changes | None], None]]]:
        """The function copies; without changes, it compares the content of all files."""
        host = self._host
        with (
            opened_volume(host, _NOBODY, MountPoint(ROOTFS, source, {}), snapshot=snapshot) as reader,
            opened_volume(host, _NOBODY, MountPoint(ROOTFS, target, {}), writable=True) as writer,
            failing(),
            sandbox(host.settings, {SOURCE: reader.fd, TARGET: writer.fd}) as box,
        ):

            def copy(changes: Changes | None) -> None:
                tree_copy = TreeCopy(host, f"'{source}'", speed=0, log=host.out.line)
                tree_copy.update(box, changes, deletes_first=target == self.tree)  # which has a quota
                flush(writer)

            yield reader, writer, copy

    def _scan(self, mount: Mount, known: TreeState | None, now: int = 0) -> tuple[TreeState, Changes]:
        return tree_changes.scan(mount.fd, known, lambda: self._host.clock.sleep(0), now)

    def _read_files(self, side: str) -> TreeState | None:
        def parse(values: Any) -> TreeState:
            versions, large = ({*array("q", bytes.fromhex(text))} for text in values[side])
            return TreeState(0, _NEVER, versions, large)

        return self._files.read_if_valid(parse)

    def _write_files(self, **sides: TreeState | None) -> None:
        """Record the files of each side whose data the other side has."""

        def packed(hashes: Collection[int]) -> str:
            return array("q", hashes).tobytes().hex()

        self._files.write({side: [packed(s.versions), packed(s.large)] for side, s in sides.items() if s})

    def _size(self) -> int | None:
        with suppress(VolumeMissingError):
            return self._storages.info(self.volid).size
        return None

    def _change(self, **values: Any) -> None:
        assert self.pairing is not None
        self._write(replace(self.pairing, **values))

    def _write(self, pairing: Pairing | None) -> None:
        if pairing != self.pairing:
            Record(self._path, StorageError, version=1).write(pairing and asdict(pairing))
            self.pairing = pairing


def _read_pairing(path: Path) -> Pairing | None:
    return Record(path, StorageError, version=1).read(lambda values: Pairing(**values))
