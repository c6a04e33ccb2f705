"""The ways in which a run reads a VM's volume, behind one `sender.View`."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from quorate.base.dataclass import dataclass
from quorate.guests.qemu.disk_view.disk import Disk
from quorate.storage.replicas import clusters
from quorate.storage.replicas.clusters import CLUSTER, ZEROS, Ranges
from quorate.storage.replicas.record import States
from quorate.storage.replicas.store import Image


class LiveReader:
    """Reads a disk of a running VM."""

    def __init__(self, disk: Disk, data: Callable[[], Ranges]) -> None:
        self._disk, self.data = disk, data

    def read(self, ranges: Ranges) -> Iterator[bytes]:
        inside = self._clip(ranges)
        for chunk in self._disk.read(inside, release=False):
            for at in range(0, chunk.length, CLUSTER):
                yield (
                    ZEROS
                    if chunk.data is None
                    else bytes(chunk.data[at : at + CLUSTER]).ljust(CLUSTER, b"\0")
                )
        for _ in clusters.offsets(clusters.difference(ranges, clusters.whole(self._disk.size))):
            yield ZEROS

    def release(self, ranges: Ranges) -> None:
        self._disk.keep_only(self._clip(clusters.difference(clusters.whole(self._disk.size), ranges)))

    def _clip(self, ranges: Ranges) -> list[tuple[int, int]]:
        size = self._disk.size
        return [(start, min(end, size)) for start, end in ranges if start < size]


class IdleReader:
    """Reads a volume that nothing writes to. It is opened only if it has changed."""

    def __init__(self, open_image: Callable[[], Image]) -> None:
        self._open = open_image
        self._image: Image | None = None

    def data(self) -> Ranges:
        return self._opened().data()

    def read(self, ranges: Ranges) -> Iterator[bytes]:
        return self._opened().read(ranges)

    def release(self, ranges: Ranges) -> None:
        """Nothing is preserved for it."""

    def _opened(self) -> Image:
        if self._image is None:
            self._image = self._open()
        return self._image


class MemoryReader:
    """Has only the clusters that the run sends."""

    def __init__(self, content: Mapping[int, bytes]) -> None:
        self._content = content

    def data(self) -> Ranges:
        raise AssertionError("only a comparison or a large change asks for holes")

    def read(self, ranges: Ranges) -> Iterator[bytes]:
        return (self._content[offset] for offset in clusters.offsets(ranges))

    def release(self, ranges: Ranges) -> None:
        """Nothing is preserved for it."""


Reader = LiveReader | IdleReader | MemoryReader


@dataclass(frozen=True, slots=True)
class ReaderView:
    size: int
    _changes: States
    _reader: Reader
    _progress: Callable[[int], None]

    def changes(self) -> States:
        return self._changes

    def data(self) -> Ranges:
        return self._reader.data()

    def read(self, ranges: Ranges) -> Iterator[bytes]:
        yield from self._reader.read(ranges)
        self._progress(clusters.total(ranges))

    def release(self, ranges: Ranges) -> None:
        self._reader.release(ranges)
