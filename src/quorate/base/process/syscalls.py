"""The C library, for system calls that Python 3.11 lacks."""

from __future__ import annotations

import ctypes
import os
from pathlib import Path
from typing import Final

libc: Final = ctypes.CDLL(None, use_errno=True)
libc.mount.argtypes = (ctypes.c_char_p, ctypes.c_char_p, ctypes.c_char_p, ctypes.c_ulong, ctypes.c_char_p)
libc.umount2.argtypes = (ctypes.c_char_p, ctypes.c_int)
libc.sync_file_range.argtypes = (ctypes.c_int, ctypes.c_int64, ctypes.c_int64, ctypes.c_uint)
libc.syscall.restype = ctypes.c_long


def call_libc(function: str, *arguments: object) -> None:
    """Call a function that returns 0 for success. Raises OSError with the function's name."""
    if getattr(libc, function)(*arguments) != 0:
        code = ctypes.get_errno()
        raise OSError(code, f"{function}: {os.strerror(code)}")


def check_result(result: int, path: Path | None = None) -> None:
    """Raise OSError unless a function of `libc` has just returned 0."""
    if result != 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code), *([str(path)] if path else []))
