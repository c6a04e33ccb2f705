"""Volumes as streams between nodes, in the formats of ``pvesm export`` and ``import`` (guests 4.3).

Eight bytes say the size as the guest sees it; behind them come the disk's bytes (``raw+size``), the image
file with its snapshots (``qcow2+size``, ``vmdk+size``) or an archive of a directory (``tar+size``). A stream
that ends too early is an error.
"""

from __future__ import annotations

import json
import os
import struct
import subprocess
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from quorate.base.commands import CommandError, run_command, run_connected
from quorate.storage.flushing import flush_open_file, flush_volume
from quorate.storage.names import StorageError, VolumeName
from quorate.storage.nbd import read_image

FORMATS: Final = ("raw+size", "tar+size", "qcow2+size", "vmdk+size")
PIECE: Final = 1 << 20
BLOCK: Final = 1 << 16
"""Blocks of zeros of this size become holes."""
CHECK_SECONDS: Final = 3600.0

_HEADER: Final = struct.Struct("<Q")
_ZEROS: Final = bytes(BLOCK)
_TAR: Final = (
    *("tar", "--numeric-owner", "--one-file-system", "--sparse", "--acls", "--xattrs"),
    *("--xattrs-include=user.*", "--xattrs-include=security.capability"),
)


def formats_of(volume: VolumeName, *, with_snapshots: bool) -> tuple[str, ...]:
    """In which formats a volume can be sent and received, the best first."""
    if volume.content == "backup":
        return ()
    if volume.content == "images" and volume.format in ("qcow2", "vmdk") and with_snapshots:
        return (f"{volume.format}+size",)
    if with_snapshots:
        return ()
    return ("tar+size",) if volume.format == "subvol" else ("raw+size",)


def check_import(volume: VolumeName, form: str, *, with_snapshots: bool) -> None:
    """Raises StorageError unless a stream of this format can become the volume."""
    if form.startswith(("qcow2", "vmdk")) and not with_snapshots:
        raise StorageError(f"format {form} cannot be imported without snapshots")
    if form.startswith(("raw", "tar")) and with_snapshots:
        raise StorageError(f"format {form} cannot be imported with snapshots")
    fits = {"raw+size": "raw", "tar+size": "subvol"}.get(form, form.removesuffix("+size"))
    if volume.format != fits and volume.content == "images":
        raise StorageError(f"cannot import format {form} into a file of format {volume.format}")


def send(path: Path, volume: VolumeName, size: int, form: str, out: int, snapshot: str | None = None) -> None:
    """Write the stream to the descriptor ``out``. ``snapshot``: as the volume was. Raises StorageError,
    OSError."""
    if snapshot is not None and (form, volume.format) != ("raw+size", "qcow2"):
        raise StorageError("a single snapshot can only be exported from 'qcow2', in format 'raw+size'")
    _write(out, _HEADER.pack(0 if form == "tar+size" else size))
    if form == "tar+size":
        _run([*_TAR, "-C", str(path), "-cf", "-", "."], stdout=out)
    elif form == "raw+size" and volume.content == "images" and volume.format != "raw":
        for piece in read_image(path, volume.format, snapshot):
            _write(out, piece)
    else:
        with path.open("rb") as file:
            offset = 0
            while sent := os.sendfile(out, file.fileno(), offset, PIECE):
                offset += sent


def receive(source: int, path: Path, volume: VolumeName, form: str) -> None:
    """Fill the file or directory ``path``, which is there already and empty, from a stream. The caller
    removes it after an error. Raises StorageError, OSError."""
    header = b""
    while len(header) < _HEADER.size and (data := os.read(source, _HEADER.size - len(header))):
        header += data
    if len(header) < _HEADER.size:
        raise StorageError("import: no size found in export header, aborting.")
    (size,) = _HEADER.unpack(header)
    if form == "tar+size":
        _run([*_TAR, "-C", str(path), "-xf", "-"], stdin=source)
        flush_volume(path)
        return
    received = _fill(source, path)
    if form == "raw+size":
        if received != size:
            raise StorageError(f"incomplete stream: {received} of {size} bytes")
    else:
        _check_image(path, volume.format, size)


def _fill(source: int, path: Path) -> int:
    """Copy up to the end of the stream, holes for zeros; how many bytes."""
    buffer = bytearray(PIECE)
    view = memoryview(buffer)
    offset = 0
    with path.open("r+b", buffering=0) as file:
        while True:
            filled = 0
            while filled < PIECE and (count := os.readv(source, [view[filled:]])):
                filled += count
            for start, end in _used(view[:filled]):
                _write_at(file.fileno(), view[start:end], offset + start)
            offset += filled
            if filled < PIECE:
                break
        file.truncate(offset)
        flush_open_file(file.fileno(), path)
    return offset


def _used(data: memoryview) -> Iterable[tuple[int, int]]:
    """Where the blocks are that hold more than zeros; neighbours together."""
    begin = None
    for start in range(0, len(data), BLOCK):
        block = bytes(data[start : start + BLOCK])  # views are compared byte by byte
        if block == _ZEROS[: len(block)]:
            if begin is not None:
                yield begin, start
            begin = None
        elif begin is None:
            begin = start
    if begin is not None:
        yield begin, len(data)


def _check_image(path: Path, form: str, size: int) -> None:
    """The end of the stream alone does not say that all of it came."""
    try:
        told = run_command(["qemu-img", "info", "--output=json", "-f", form, "--", str(path)]).stdout
        found = json.loads(told)
        if found["virtual-size"] != size:
            raise StorageError(f"incomplete stream: the image has {found['virtual-size']} of {size} bytes")
        if "backing-filename" in found or "data-file" in found.get("format-specific", {}).get("data", {}):
            raise StorageError("the image refers to another file: it cannot be imported by itself")
        if form == "qcow2":
            run_command(["qemu-img", "check", "-q", "-f", form, "--", str(path)], timeout=CHECK_SECONDS)
    except CommandError as err:
        raise StorageError(f"incomplete stream: {err}") from err


def _run(words: list[str], *, stdin: int = subprocess.DEVNULL, stdout: int = subprocess.DEVNULL) -> None:
    try:
        run_connected(words, stdin=stdin, stdout=stdout)
    except CommandError as err:
        raise StorageError(str(err)) from err


def _write(out: int, data: bytes) -> None:
    view = memoryview(data)
    while view:
        view = view[os.write(out, view) :]


def _write_at(out: int, data: memoryview, offset: int) -> None:
    while data:
        count = os.pwrite(out, data, offset)
        data, offset = data[count:], offset + count
