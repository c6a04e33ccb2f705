"""JSON files in which the cluster keeps state in /etc/pve. `quorate.base.records` has those of one node."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Any, Final, TypeVar

from quorate.base.json_text import parse_json
from quorate.cfs.client import Cfs
from quorate.cfs.errors import CfsError

T = TypeVar("T")

_DAMAGE: Final = (ValueError, TypeError, LookupError, AttributeError, OverflowError)
"""What parsing raises for content of the wrong shape."""
_MAX_SHARED: Final = 4096
"""Parsed records that a process keeps."""


class DamagedRecordError(CfsError):
    """A record exists, but is not valid. The text is only the reason."""


class ClusterRecord:
    """One file. Its reader decides what damage means; a failure to read is never damage, and raises CfsError.

    ``fresh``: read through the daemon, as `Cfs.read_fresh` does. A guest's records come from `Row.record`.
    """

    def __init__(self, cfs: Cfs, path: str, *, fresh: bool = False) -> None:
        self.path = path
        self._cfs = cfs
        self._fresh = fresh

    def read(self, parse: Callable[[Any], T | None]) -> T | None:
        """Pass the JSON value to ``parse``; return None for a missing file. Raises DamagedRecordError."""
        return self._read(parse, _parse)

    def read_shared(self, parse: Callable[[Any], T | None]) -> T | None:
        """As `read`, but the same content is parsed only once, so the caller must not change the result."""
        return self._read(parse, _parse_once)

    def _read(self, parse: Callable[[Any], T | None], apply: Callable[[Any, bytes], Any]) -> T | None:
        try:
            content = self._cfs.read_fresh(self.path) if self._fresh else self._cfs.read(self.path)
        except FileNotFoundError:
            return None
        try:
            return None if content is None else apply(parse, content)
        except _DAMAGE as err:
            raise DamagedRecordError(str(err)) from err

    def read_if_valid(self, parse: Callable[[Any], T | None]) -> T | None:
        """Treat a damaged file like a missing one. For a record whose absence is the safe case."""
        try:
            return self.read(parse)
        except DamagedRecordError:
            return None

    def write(self, content: bytes) -> None:
        """Replace the file, creating its directory if needed."""
        self._cfs.make_directory(self.path.rpartition("/")[0])
        self._cfs.write(self.path, content)

    def remove(self) -> None:
        self._cfs.remove(self.path)

    def exists(self) -> bool:
        return self._cfs.exists(self.path)


def _parse(parse: Callable[[Any], Any], content: bytes) -> Any:
    return parse(parse_json(content))


_parse_once: Final = lru_cache(_MAX_SHARED)(_parse)
