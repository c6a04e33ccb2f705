"""The `Files` of this process's root directory. Only for use in a confined child."""

from __future__ import annotations

import errno
import os
import stat
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from quorate.guests.lxc.setup.files import Kind, SetupError

MAX_FILE: Final = 16 << 20
"""Bytes; some people keep block lists of several MiB in /etc/hosts."""
MAX_NAMES: Final = 10_000

_MISSING: Final = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)
_KINDS: Final = {stat.S_IFREG: Kind.FILE, stat.S_IFDIR: Kind.DIRECTORY, stat.S_IFLNK: Kind.LINK}
_TEMPORARY: Final = ".pve-setup.tmp"


class RootFiles:
    def kind(self, path: str, *, follow: bool = True) -> Kind | None:
        with _Explained("check", path, ignore=_MISSING):
            return _KINDS.get(stat.S_IFMT(Path(path).stat(follow_symlinks=follow).st_mode), Kind.OTHER)
        return None

    def read(self, path: str, limit: int | None = None) -> bytes | None:
        if self.kind(path) is not Kind.FILE:
            return None
        # In a running container, the file may have become a FIFO meanwhile.
        with _Explained("read", path), os.fdopen(os.open(path, os.O_RDONLY | os.O_NONBLOCK), "rb") as file:
            status = os.fstat(file.fileno())
            if not stat.S_ISREG(status.st_mode):
                return None
            if limit is None and status.st_size > MAX_FILE:
                directory, _, name = path.rpartition("/")
                raise SetupError(
                    f"'{path}' is larger than {MAX_FILE >> 20} MiB: create '{directory}/.pve-ignore.{name}'"
                    " to have it left alone"
                )
            return file.read(status.st_size if limit is None else limit)
        return None

    def link_target(self, path: str) -> str | None:
        with _Explained("read", path, ignore=(*_MISSING, errno.EINVAL)):
            return os.readlink(path)  # noqa: PTH115 - a Path would normalize it
        return None

    def names(self, directory: str) -> list[str]:
        with _Explained("list", directory, ignore=_MISSING), os.scandir(directory) as entries:
            return sorted(entry.name for entry, _ in zip(entries, range(MAX_NAMES), strict=False))
        return []

    def write(self, path: str, content: bytes, mode: int | None) -> None:
        with _Explained("write", path), _replacing(path) as temporary:
            old = Path(path).stat() if self.kind(path) is Kind.FILE else None
            with os.fdopen(os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600), "wb") as file:
                file.write(content)
                file.flush()
                if old is not None and mode is None:
                    with suppress(OSError):  # an owner outside the ID map
                        os.fchown(file.fileno(), old.st_uid, old.st_gid)
                    mode = old.st_mode & 0o777
                os.fchmod(file.fileno(), 0o644 if mode is None else mode)

    def link(self, path: str, target: str) -> None:
        with _Explained("link", path), _replacing(path) as temporary:
            temporary.symlink_to(target)

    def remove(self, path: str) -> None:
        with _Explained("remove", path, ignore=_MISSING):
            Path(path).unlink()

    def make_directory(self, path: str, mode: int) -> None:
        with _Explained("create the directory", path):
            Path(path).mkdir(mode)


@contextmanager
def _replacing(path: str) -> Iterator[Path]:
    temporary = Path(f"{path.rpartition('/')[0]}/{_TEMPORARY}")
    temporary.unlink(missing_ok=True)
    try:
        yield temporary
        temporary.rename(path)
    finally:
        temporary.unlink(missing_ok=True)


class _Explained:
    """Turns an OSError into a SetupError, or suppresses it if its number is in ``ignore``."""

    def __init__(self, action: str, path: str, ignore: tuple[int, ...] = ()) -> None:
        self._attempt = f"{action} '{path}'"
        self._ignore = ignore

    def __enter__(self) -> None:
        pass

    def __exit__(self, kind: object, err: BaseException | None, traceback: object) -> bool:
        if not isinstance(err, OSError):
            return False
        if err.errno not in self._ignore:
            raise SetupError(f"unable to {self._attempt} in the container: {err.strerror}") from err
        return True
