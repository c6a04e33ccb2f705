"""The files that restic 0.14 cannot restore by itself. All functions run confined to the container's root.

It allocates a sparse file whole, which may exceed the volume, and garbles a link target that is not UTF-8.
"""

from __future__ import annotations

import heapq
import os
import stat
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final

from quorate.backup.restic.zeros import data_pieces

MIN_HOLES: Final = 1 << 20
MAX_SPARSE_FILES: Final = 200
"""Those with the most holes; each costs a restore one start of restic."""
_CHUNK: Final = 1 << 20


def find_special_files() -> dict[str, Any]:
    """Return the entries ``sparse`` and ``links`` of the manifest."""
    sparse, links = dict[tuple[int, int], tuple[int, list[str]]](), {}
    for entry in _walk():
        if entry.is_symlink():
            if not _is_utf8(target := os.readlink(entry.path)):  # noqa: PTH115 - a Path would normalize it
                links[entry.path] = target
        elif stat.S_ISREG((status := entry.stat(follow_symlinks=False)).st_mode):
            holes = status.st_size - status.st_blocks * 512
            if holes >= MIN_HOLES and _has_holes(entry.path, status.st_size):  # or it is only compressed
                sparse.setdefault((status.st_dev, status.st_ino), (holes, []))[1].append(entry.path)
    nameable = [each for each in sparse.values() if all(map(_is_utf8, each[1]))]
    return {
        "sparse": [_describe(paths) for _, paths in heapq.nlargest(MAX_SPARSE_FILES, nameable)],
        "links": links,
    }


def write_sparse_file(source: int, paths: Sequence[str], file: Mapping[str, Any]) -> int:
    """Create a file and its hard links from a stream; return its size."""
    with _keeping_time(paths[0]), Path(paths[0]).open("xb") as target:
        size = 0
        while data := os.read(source, _CHUNK):
            for offset, piece in data_pieces(size, data):
                target.seek(offset)
                target.write(piece)
            size += len(data)
        target.truncate(size)
        os.fchown(fd := target.fileno(), file["uid"], file["gid"])
        with suppress(OSError):  # there is none, unless the directory has a default ACL
            os.removexattr(fd, "system.posix_acl_access")
        os.fchmod(fd, file["mode"])
        for name, value in file["xattrs"].items():
            os.setxattr(fd, name, bytes.fromhex(value))
        os.utime(fd, ns=(file["mtime"], file["mtime"]))
    for path in paths[1:]:
        with _keeping_time(path):
            os.link(paths[0], path)
    return size


def repair_links(links: Mapping[str, str]) -> None:
    for path, target in links.items():
        if (link := Path(path)).is_symlink():  # else it was excluded
            status = link.lstat()
            with _keeping_time(path):
                link.unlink()
                link.symlink_to(target)
            os.lchown(path, status.st_uid, status.st_gid)
            os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns), follow_symlinks=False)


def _walk() -> Iterator[os.DirEntry[str]]:
    directories = ["/"]
    while directories:
        with (
            suppress(OSError),
            os.scandir(directories.pop()) as entries,
        ):  # restic reports it, unless excluded
            for entry in entries:
                if entry.is_dir(follow_symlinks=False):
                    directories.append(entry.path)
                else:
                    yield entry


def _has_holes(path: str, size: int) -> bool:
    with suppress(PermissionError), Path(path).open("rb", buffering=0) as file:
        return file.seek(0, os.SEEK_HOLE) < size
    return False


def _is_utf8(text: str) -> bool:
    return text.encode(errors="replace").decode() == text


def _describe(paths: list[str]) -> dict[str, object]:
    status = Path(paths[0]).stat()
    return {
        "paths": paths,
        "size": status.st_size,
        "mtime": status.st_mtime_ns,
        "uid": status.st_uid,
        "gid": status.st_gid,
        "mode": stat.S_IMODE(status.st_mode),
        "xattrs": {name: os.getxattr(paths[0], name).hex() for name in os.listxattr(paths[0])},
    }


@contextmanager
def _keeping_time(path: str) -> Iterator[None]:
    status = Path(path).parent.stat()
    yield
    os.utime(Path(path).parent, ns=(status.st_atime_ns, status.st_mtime_ns))
