"""Decompresses a downloaded file into a new one on the same storage."""

from __future__ import annotations

import bz2
import gzip
import lzma
import subprocess
import zlib
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, Final, cast

from quorate.base.packages import PACKAGES
from quorate.base.process.commands import CommandError, start
from quorate.storage.content.download import reporting
from quorate.storage.content.upload import Received, UploadError, receive
from quorate.storage.stall import KILL_TIMEOUT, has_exited, kill_process

_MODULES: Final[dict[str, Callable[[IO[bytes]], object]]] = {
    "gz": gzip.open,
    "bz2": bz2.open,
    "xz": lzma.open,
}
_PROGRAMS: Final = {"zst": "zstd", "lzo": "lzop"}
"""Each is also the name of its Debian package."""
COMPRESSIONS: Final = (*_MODULES, *_PROGRAMS)
MAX_MESSAGE: Final = 500


def decompress(packed: Received, compression: str, say: Callable[[str], None]) -> Received:
    """Return the content of ``packed``, which is deleted. Raises UploadError; then neither is left."""
    unpacked = None
    try:
        with _opened(packed.path, compression) as stream:
            unpacked = receive(reporting(stream, 0, say), packed.path.parent, 0)
    except BaseException as err:
        if unpacked is not None:
            unpacked.discard()
        if isinstance(err, (OSError, EOFError, zlib.error, lzma.LZMAError)):
            raise UploadError(f"unable to decompress the file as '{compression}': {err}") from err
        raise
    finally:
        packed.discard()
    return unpacked


@contextmanager
def _opened(path: Path, compression: str) -> Iterator[IO[bytes]]:
    with path.open("rb") as file:
        if compression in _MODULES:
            with cast(IO[bytes], _MODULES[compression](file)) as stream:
                yield stream
            return
        program = _PROGRAMS[compression]
        with TemporaryFile() as errors:
            try:
                process = start([program, "-dc"], stdin=file, stdout=subprocess.PIPE, stderr=errors)
            except CommandError as err:
                raise UploadError(f"{err}: install the package '{PACKAGES[program]}'") from err
            assert process.stdout is not None
            try:
                with process.stdout:
                    yield process.stdout
                has_exited(process, KILL_TIMEOUT)
            finally:
                kill_process(process)
            if process.returncode != 0:
                errors.seek(0)
                reason = errors.read(MAX_MESSAGE).decode("utf-8", "replace").strip()
                raise UploadError(f"unable to decompress the file as '{compression}': {reason}")
