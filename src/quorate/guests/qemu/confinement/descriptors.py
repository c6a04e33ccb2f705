"""Opens files for a confined QEMU, which knows each as ``/dev/fdset/N``, and records which file that is."""

from __future__ import annotations

import errno
import json
import os
import re
import secrets
import stat
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final

from quorate.base.settings import Settings
from quorate.cfs.client import Cfs
from quorate.guests.qemu.confinement.jail import Jail

SET: Final = re.compile(r"/dev/fdset/(\d+)")
MAX_BASES: Final = 64
"""A template of a linked clone of a template, and so on."""

_BASE: Final = re.compile(rb"\.\./\d+/base-[^/]+\.(raw|qcow2|vmdk)")
_NAMES: Final = ("file", "filename", "backing_file")
"""The members of QEMU's responses that name a node's file."""


class UnknownSetError(ValueError):
    """QEMU uses a file that was not passed to it."""


class FileSets:
    """Methods raise OSError."""

    def __init__(self, settings: Settings, vmid: int) -> None:
        self._settings, self._directory = settings, Jail(settings, vmid).sets

    def open(self, path: str, mode: int, closing: ExitStack) -> tuple[int, list[int]]:
        """Record a new set; return its ID and descriptors. ``mode``: QEMU needs exactly its own.

        An ID is never reused: QEMU may keep a removed set open while its guest is paused.
        """
        fds = [os.open(path, mode | os.O_CLOEXEC | os.O_NOCTTY)]
        closing.callback(os.close, fds[0])
        if stat.S_ISREG(os.fstat(fds[0]).st_mode):
            grant_rights(Path(path), is_written=mode == os.O_RDWR)
        try:  # QEMU 10 also needs this flag to match
            fds.append(os.open(f"/proc/self/fd/{fds[0]}", mode | os.O_CLOEXEC | os.O_DIRECT))
            closing.callback(os.close, fds[1])
        except OSError as err:
            if err.errno != errno.EINVAL:
                raise
        number = secrets.randbits(31)
        (self._directory / str(number)).symlink_to(path)
        return number, fds

    def numbers(self) -> set[int]:
        return {int(path.name) for path in self._directory.iterdir()}

    def forget(self, number: int) -> None:
        (self._directory / str(number)).unlink(missing_ok=True)

    def with_paths(self, response: Any) -> Any:
        """Return what an unconfined QEMU would say of its block nodes. Raises UnknownSetError."""
        if isinstance(response, list):
            return [self.with_paths(each) for each in response]
        if not isinstance(response, dict):
            return response
        return {
            key: self.with_path(value) if key in _NAMES and isinstance(value, str) else self.with_paths(value)
            for key, value in response.items()
        }

    def with_path(self, name: str) -> str:
        """As `with_paths`, for one node's name."""

        def path_of(found: re.Match[str]) -> str:
            try:
                path = os.readlink(self._directory / found[1])  # noqa: PTH115 - keeps the spelling
            except OSError:
                raise UnknownSetError(f"QEMU reports the unknown file '{found[0]}'") from None
            return json.dumps(path)[1:-1] if name.startswith("json:") else path

        return SET.sub(path_of, name)


def file_node(path: str, mode: int, provide: Callable[[str, int], str]) -> dict[str, str]:
    """Return the options of a protocol node. QEMU cannot see that a set is a device. Raises OSError."""
    is_device = stat.S_ISBLK(Path(path).stat().st_mode)
    return {"driver": "host_device" if is_device else "file", "filename": provide(path, mode)}


def drive_options(
    settings: Settings,
    vmid: int,
    options: dict[str, str],
    provide: Callable[[str, int], str],
    *,
    is_starting: bool = False,
) -> dict[str, str]:
    """Return the options of ``-drive`` with descriptors for its files. Raises OSError, QuorateError.

    ``provide`` passes a file, and returns its name. A file that is no disk or image keeps its path.
    """
    key, child = ("file", "file") if "file" in options else ("file.file.filename", "file.file")
    path, form = options.get(key, ""), options.get("format" if key == "file" else "file.driver", "raw")
    is_written = options.get("readonly") != "on" and options.get("snapshot") != "on"
    if path.startswith("rbd:"):
        from quorate.guests.qemu.confinement.ceph import limited_filename
        from quorate.node.host import Host

        host, jail = Host(settings=settings), Jail(settings, vmid)
        name = limited_filename(host, jail, path, is_starting=is_starting, is_written=is_written)
        return {**options, key: name}
    if not _is_passable(path):
        return options
    bases = list(_bases(Path(path), form))  # first: a refused image is never exposed
    if is_written:
        note_writable(settings, path, form)
    node = file_node(path, os.O_RDWR if is_written else os.O_RDONLY, provide)
    # With auto-read-only, QEMU would open the file again whenever it gains or loses a writer
    options = {**options, key: node["filename"], f"{child}.driver": node["driver"], "auto-read-only": "off"}
    prefix = child.removesuffix("file")
    for base, base_format in bases:
        prefix += "backing."
        options |= {f"{prefix}driver": base_format, f"{prefix}file.filename": provide(str(base), os.O_RDONLY)}
    return options


def grant_rights(path: Path, *, is_written: bool) -> None:
    """Let a confined process do with a descriptor of this file what root could. Raises OSError."""
    from quorate.storage.backends.files import reserve, vm_rights  # most clients of the monitor pass no file

    vm_rights.grant(path, is_written=is_written)
    if is_written:
        reserve.share_reserve(path)


def need_of_file(path: Path, *, is_written: bool) -> str | None:
    """Return why `grant_rights` would fail. Raises OSError."""
    from quorate.storage.backends.files import vm_rights

    with suppress(FileNotFoundError):  # a cloud-init drive that the start creates
        if vm_rights.needs_root(path, is_written=is_written):
            return "is on a file system that refuses every user but root"
    return None


def note_writable(settings: Settings, path: str, form: str) -> None:
    """Have the storage layer distrust this image's header from now on. Raises CfsError."""
    from quorate.storage.references import mark_exposed  # the monitor's clients need no storage code

    if form != "raw" and (owner := Path(path).parent.name).isdecimal():
        mark_exposed(Cfs(settings), int(owner))


def _is_passable(path: str) -> bool:
    with suppress(OSError):  # QEMU says why it cannot open it
        mode = Path(path).stat().st_mode if path.startswith("/") and path != "/dev/cdrom" else 0
        return stat.S_ISREG(mode) or stat.S_ISBLK(mode)
    return False


def _bases(path: Path, form: str) -> Iterator[tuple[Path, str]]:
    """Yield the base images of a linked clone, and their formats by their names."""
    from quorate.storage.volumes import backing_file

    for _ in range(MAX_BASES):
        if form != "qcow2" or not (name := backing_file(path)):
            return
        if (found := _BASE.fullmatch(name)) is None:
            raise OSError(errno.EPERM, "its backing file is not a template's disk", str(path))
        path, form = path.parent / os.fsdecode(name), found[1].decode()
        yield path, form
    raise OSError(errno.ELOOP, f"it has more than {MAX_BASES} base images", str(path))
