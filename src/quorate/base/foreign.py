"""Lazy cffi bindings: C declarations are parsed on first use.

Parsing would add a fifth to the import time of pvesh and pvedaemon, and few calls need it.
"""

from __future__ import annotations

import threading
from typing import Any


class Declarations:
    """A lazy proxy for a ``cffi.FFI`` with the given C declarations."""

    def __init__(self, text: str) -> None:
        self._text = text
        self._lock = threading.Lock()
        self._parsed: Any = None

    def __getattr__(self, name: str) -> Any:
        """Look up the name in the FFI, and cache the result as an attribute."""
        with self._lock:  # two FFI instances would have incompatible types
            if self._parsed is None:
                from cffi import FFI

                parsed = FFI()
                parsed.cdef(self._text)
                self._parsed = parsed
        found = getattr(self._parsed, name)
        setattr(self, name, found)
        return found
