"""What a node remembers between the two requests of an exchange with a browser, under a one-time secret."""

from __future__ import annotations

import hashlib
import json
import os
import secrets
import time
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.base.dataclass import dataclass

MAX_ENTRIES: Final = 2000
"""Strangers may be able to add one. So the oldest make room, and nobody is refused."""


@dataclass(frozen=True, slots=True)
class PendingStore:
    """``lifetime``: in seconds."""

    directory: Path
    lifetime: int

    def add(self, values: Mapping[str, str]) -> str:
        """Return the secret, in base64url. Raises OSError."""
        secret = secrets.token_urlsafe(32)
        self.directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name in sorted(path.name for path in self.directory.iterdir())[: 1 - MAX_ENTRIES]:
            (self.directory / name).unlink(missing_ok=True)
        path = self.directory / f"{time.time_ns()}-{_name(secret)}"
        with os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT, 0o600), "w", encoding="utf-8") as file:
            json.dump(values, file)
        return secret

    def take(self, secret: str) -> dict[str, str] | None:
        """Return the values once; None if the secret is unknown, used or expired."""
        for path in self.directory.glob(f"*-{_name(secret)}"):
            with suppress(OSError, ValueError, TypeError):
                values = dict(json.loads(path.read_bytes()))
                path.unlink()  # only one of two callers succeeds
                if abs(time.time() - int(path.name.partition("-")[0]) / 1e9) <= self.lifetime:
                    return values
        return None


def _name(secret: str) -> str:
    return hashlib.sha256(secret.encode("utf-8", "replace")).hexdigest()
