"""JSON files in which a node keeps state: atomic, private by default, and optionally versioned."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import KW_ONLY
from pathlib import Path
from typing import Any, Final, TypeVar

from quorate.base.dataclass import dataclass
from quorate.base.durable import sync_directory, write_file
from quorate.base.errors import QuorateError
from quorate.base.json_text import parse_json

T = TypeVar("T")

_CORRUPT: Final = (ValueError, TypeError, LookupError, AttributeError)
"""What parsing raises for content of the wrong shape."""


@dataclass(frozen=True, slots=True)
class Record:
    """One file. Each reader states what a corrupt file means; one of another ``version`` counts as corrupt.

    ``error``: the class to raise; without one, `write` raises OSError. ``durable``: flush every change.
    """

    path: Path
    error: type[QuorateError] | None = None
    _: KW_ONLY
    version: int | None = None
    mode: int = 0o600
    durable: bool = True

    def read(self, parse: Callable[[Any], T], *, if_corrupt: T | None = None, advice: str = "") -> T | None:
        """Return None for a missing file. Raise if it is unreadable, or corrupt without ``if_corrupt``."""
        try:
            values = parse_json(self.path.read_bytes())
            if self.version is not None and (version := values.pop("version")) != self.version:
                raise ValueError(f"version {version}")
            return parse(values)
        except FileNotFoundError:
            return None
        except (OSError, *_CORRUPT) as err:
            if if_corrupt is not None and not isinstance(err, OSError):
                return if_corrupt
            reason = f" ({err}): {advice}" if advice else f": {getattr(err, 'strerror', err)}"
            raise (self.error or QuorateError)(f"unable to read '{self.path}'{reason}") from err

    def read_if_valid(self, parse: Callable[[Any], T]) -> T | None:
        """Treat an unreadable or corrupt file like a missing one. For state that is safe to lose."""
        try:
            return self.read(parse)
        except QuorateError:
            return None

    def write(self, values: Any) -> None:
        """Replace the file, creating its directory if needed. None removes it."""
        try:
            if values is not None:
                self._replace(values if self.version is None else {"version": self.version, **values})
            elif self.path.parent.is_dir():
                self.path.unlink(missing_ok=True)
                self._sync(self.path.parent)
        except OSError as err:
            if self.error is None:
                raise
            raise self.error(f"unable to write '{self.path}': {err.strerror}") from err

    def _replace(self, values: object) -> None:
        if not (directory := self.path.parent).is_dir():
            directory.mkdir(mode=0o755 if self.mode & 0o044 else 0o700, parents=True, exist_ok=True)
            self._sync(directory.parent)
        write_file(self.path, json.dumps(values).encode(), mode=self.mode, durable=self.durable)

    def _sync(self, directory: Path) -> None:
        if self.durable:
            sync_directory(directory)
