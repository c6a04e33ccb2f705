"""Compares restored files with their backup, and corrects their metadata. Runs confined to the container.

restic before 0.17.1 ignores a failure to set a mode, time or extended attribute, and then skips the file's
other attributes. Later versions still ignore a file system without support for one. Only regular files get
their hard links.
"""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from datetime import datetime
from pathlib import Path
from typing import Any, Final, NamedTuple, TypedDict

from quorate.backup.restic.special_files import keeping_time

MAX_REPORTED: Final = 20
"""Problems of each severity that are named."""
_GO_MODE_BITS: Final = {1 << 23: stat.S_ISUID, 1 << 22: stat.S_ISGID, 1 << 20: stat.S_ISVTX}
_UNSUPPORTED: Final = (errno.ENOTSUP, errno.EPERM, errno.EACCES, errno.EINVAL, errno.EXDEV)
"""The new volume or ID map cannot hold this at all. tar also only warns about such attributes."""


class SavedFile(NamedTuple):
    path: str
    uid: int
    gid: int
    mode: int
    mtime: int | None
    """Whole seconds, which every file system stores."""

    @classmethod
    def from_node(cls, path: str, node: Mapping[str, Any]) -> SavedFile:
        """``node``: a line of ``restic ls --json``."""
        mode, mtime = node.get("mode", 0), None
        with suppress(ValueError, KeyError, OverflowError):
            mtime = int(datetime.fromisoformat(node["mtime"]).replace(microsecond=0).timestamp())
        special = sum(bit for flag, bit in _GO_MODE_BITS.items() if mode & flag)
        return cls(path, node["uid"], node["gid"], mode & 0o777 | special, mtime)


class Report(TypedDict):
    errors: list[str]
    warnings: list[str]
    total: int


def complete_metadata(
    files: Iterable[Sequence[Any]], inodes: Iterable[Mapping[str, Any]], skipped: tuple[str, ...]
) -> Report:
    """Return what still differs. ``files``: of `SavedFile`. ``inodes``: see `special_files.survey`.

    ``skipped``: directories that were not restored, each with a final slash.
    """
    checker = _Checker()
    for inode in inodes:  # they include the files that the backup has excluded
        paths = [
            each for each in inode["paths"] if not f"{each}/".startswith(skipped) and os.path.lexists(each)
        ]
        for path in paths[1:]:
            checker.link(paths[0], path)
        if paths:
            checker.check_attributes(paths[0], inode.get("xattrs", {}))
    for file in map(SavedFile._make, files):
        if not f"{file.path}/".startswith(skipped):
            checker.check_status(file)
    return checker.report


class _Checker:
    def __init__(self) -> None:
        self.report = Report(errors=[], warnings=[], total=0)

    def link(self, first: str, path: str) -> None:
        with self._trying(path, "hard link"):
            if not os.path.samestat(os.lstat(first), os.lstat(path)):
                temporary = Path(path).with_name(f".link-{os.urandom(8).hex()}")
                with keeping_time(path):
                    os.link(first, temporary, follow_symlinks=False)
                    temporary.replace(path)

    def check_attributes(self, path: str, attributes: Mapping[str, str]) -> None:
        for name, value in attributes.items():
            with suppress(OSError):
                if os.getxattr(path, name, follow_symlinks=False).hex() == value:
                    continue
            with self._trying(path, f"attribute {name}"):
                os.setxattr(path, name, bytes.fromhex(value), follow_symlinks=False)

    def check_status(self, file: SavedFile) -> None:
        path = file.path
        if "\ufffd" in path:  # restic's listing garbles a name that is not UTF-8
            return
        with self._trying(path, "metadata", is_required=True):
            status = os.lstat(path)
            if (status.st_uid, status.st_gid) != (file.uid, file.gid):
                self._add(
                    path, f"owner {file.uid}:{file.gid}", f"it is {status.st_uid}:{status.st_gid}", True
                )
                return  # the mode could make it setuid root
            if not stat.S_ISLNK(status.st_mode) and stat.S_IMODE(status.st_mode) != file.mode:
                Path(path).chmod(file.mode)
                if (mode := stat.S_IMODE(os.lstat(path).st_mode)) != file.mode:
                    self._add(path, f"mode {file.mode:o}", f"it is {mode:o}", True)
            if file.mtime is not None and status[stat.ST_MTIME] != file.mtime:
                os.utime(path, (file.mtime, file.mtime), follow_symlinks=False)
                if os.lstat(path)[stat.ST_MTIME] != file.mtime:
                    self._add(path, "mtime", "the file system cannot store it", False)

    @contextmanager
    def _trying(self, path: str, what: str, *, is_required: bool = False) -> Iterator[None]:
        try:
            yield
        except OSError as err:
            self._add(path, what, str(err.strerror), is_required or err.errno not in _UNSUPPORTED)

    def _add(self, path: str, what: str, reason: str, is_error: bool) -> None:
        self.report["total"] += 1
        if len(lines := self.report["errors"] if is_error else self.report["warnings"]) < MAX_REPORTED:
            lines.append(f"unable to restore the {what} of '{path[:300]}': {reason}")
