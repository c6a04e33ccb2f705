"""The driver for Ceph block images: adds access to their content to `RbdVolumes`."""

from __future__ import annotations

import contextlib
from collections.abc import Generator, Iterable, Iterator
from pathlib import Path

from quorate.storage.backends.ceph import rbd_diff
from quorate.storage.backends.ceph.rbd_process import running
from quorate.storage.backends.ceph.rbd_volumes import RbdVolumes
from quorate.storage.names import StorageError, VolumeInUseError, VolumeName
from quorate.storage.replicas.clusters import Ranges, covering
from quorate.storage.transfer import raw_streams


class RbdDriver(RbdVolumes):
    """Copies and streams go through the ``rbd`` tool, so they need no mapping."""

    def duplicate(self, volume: VolumeName, new: VolumeName) -> None:
        """A full copy: a clone would keep the image from being deleted."""
        assert volume.owner is not None
        pool, partial = self._pool, self.parse_name(f"vm-{volume.owner}-unfinished-copy")
        self._check_header(volume)
        self.flush(volume)
        self.free(partial)  # left by a crash
        try:
            arguments = ["cp", *self._data_pool, pool.spec(volume.file), pool.spec(partial.file)]
            pool.work("copy", volume.file, *arguments, report=self.host.out.line)
            self.rename(partial, new)
        except StorageError:
            self.discard_incomplete(partial)
            raise

    def data_ranges(self, volume: VolumeName, snapshot: str | None, size: int) -> Iterable[tuple[int, int]]:
        return [(0, size)] if snapshot is None else self._pool.changed_objects(volume.file, None, snapshot)

    def changed_ranges(self, volume: VolumeName, old: str, new: str) -> Ranges:
        return covering(self._pool.changed_objects(volume.file, old, new))

    @contextlib.contextmanager
    def opened_snapshot(self, volume: VolumeName, name: str) -> Iterator[Path]:
        try:
            yield self.map_volume(volume, name)
        finally:
            with contextlib.suppress(VolumeInUseError):  # its deletion tries again
                self.deactivate_volume(volume, name)

    def read_pieces(
        self, volume: VolumeName, snapshot: str | None, size: int
    ) -> Generator[tuple[int, bytes], None, None]:
        self._check_header(volume, snapshot)
        # Only with --whole-object does Ceph use the object map instead of querying every object
        arguments = ["export-diff", "--whole-object", self._pool.spec(volume.file, snapshot), "-"]
        with running(self._pool.client, arguments, "unable to read the image", read=True) as rbd:
            yield from rbd_diff.decode(rbd.read, size)
            rbd.finish()

    def write_pieces(self, volume: VolumeName, pieces: raw_streams.Pieces) -> None:
        # Without the cache, success means that the OSDs have stored every write
        arguments = ["import-diff", "--rbd-cache=false", "-", self._pool.spec(volume.file)]
        with running(self._pool.client, arguments, "unable to write the image", feed=True) as rbd:
            for chunk in rbd_diff.encode(pieces):
                rbd.write(chunk)
            rbd.finish()
