"""Repacks a directory's tar stream for a download. Raises BackupError, OSError, TarError.

The stream comes from a guest's data, so no name is trusted: each must be below the directory, and none below
a symbolic link, through which unpacking could write elsewhere.
"""

from __future__ import annotations

import os
import posixpath
import shutil
import stat
import tarfile
import time
import zipfile
from collections.abc import Collection, Iterator
from typing import IO, Final

from quorate.backup.errors import BackupError
from quorate.backup.files.browser import Parts, listed_name, shown

_CHUNK: Final = 1 << 20
_ZIP_TIMES: Final = (315619200, 4354646400)
"""The years 1980 to 2107."""

Members = Iterator[tuple[tarfile.TarInfo, IO[bytes] | None]]


def write_tar(members: Members, target: IO[bytes]) -> None:
    with tarfile.open(fileobj=target, mode="w|", format=tarfile.PAX_FORMAT) as archive:
        for member, content in members:
            archive.addfile(member, content)
            archive.members.clear()  # type: ignore[attr-defined]


def write_zip(members: Members, target: IO[bytes]) -> None:
    """Zip has no owners, devices or hard links; the latter become symbolic ones."""
    with zipfile.ZipFile(target, "w") as archive:
        for member, content in members:
            info = _zip_info(member)
            if content is not None:
                info.compress_type, info.file_size = zipfile.ZIP_DEFLATED, member.size
                with archive.open(info, "w") as file:
                    shutil.copyfileobj(content, file, _CHUNK)
            elif member.islnk():
                relative = posixpath.relpath(f"/{member.linkname}", f"/{posixpath.dirname(member.name)}")
                archive.writestr(info, os.fsencode(relative))
            elif member.isdir() or member.issym():
                archive.writestr(info, os.fsencode(member.linkname))


def read_members(source: IO[bytes], prefix: Parts, top: str, placeholders: Collection[str] = ()) -> Members:
    """Yield the members and their content, with ``top`` in place of ``prefix`` in their names.

    ``placeholders``: see `Browser.placeholders`; they are left out.
    """
    links: set[str] = set()

    def renamed(name: str) -> str:
        parts = tuple(part for part in name.split("/") if part not in ("", "."))
        new = [top, *parts[len(prefix) :]]
        is_inside = parts[: len(prefix)] == prefix and ".." not in parts
        if not is_inside or any("/".join(new[:end]) in links for end in range(1, len(new))):
            raise BackupError(f"the backup has a name outside the directory: '{shown(parts)}'")
        return "/".join(new)

    with tarfile.open(fileobj=source, mode="r|") as archive:
        while (member := archive.next()) is not None:
            archive.members.clear()  # type: ignore[attr-defined]
            content = archive.extractfile(member) if member.isreg() else None
            member.name = renamed(member.name)
            if (
                member.isreg()
                and not member.size
                and listed_name(member.name[len(top) + 1 :]) in placeholders
            ):
                continue
            member.linkname = renamed(member.linkname) if member.islnk() else member.linkname
            member.type = tarfile.REGTYPE if member.isreg() else member.type
            member.uname = member.gname = ""  # the guest's users are not the node's
            member.pax_headers = {
                key: value for key, value in member.pax_headers.items() if key.startswith("SCHILY.")
            }
            if member.issym():
                links.add(member.name)
            yield member, content
    while source.read(_CHUNK):  # the padding
        pass


def _zip_info(member: tarfile.TarInfo) -> zipfile.ZipInfo:
    """Names must be UTF-8, and Windows takes a backslash for a separator."""
    name = os.fsencode(member.name).decode(errors="backslashreplace").replace("\\", "%")
    when = time.localtime(min(max(member.mtime, _ZIP_TIMES[0]), _ZIP_TIMES[1]))[:6]
    info = zipfile.ZipInfo(f"{name}/" if member.isdir() else name, when)
    kind = stat.S_IFDIR if member.isdir() else stat.S_IFREG if member.isreg() else stat.S_IFLNK
    info.external_attr = (kind | member.mode & 0o777) << 16
    return info
