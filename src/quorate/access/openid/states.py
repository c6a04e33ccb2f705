"""The logins that wait for their browser to return, on this node. Everything raises OpenIdError."""

from __future__ import annotations

import hashlib
import json
import os
import secrets
import time
from contextlib import suppress
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Final

from quorate.access.openid.options import OpenIdError
from quorate.base.errors import raising
from quorate.base.settings import Settings

DIRECTORY: Final = "/run/pve-openid"
LIFETIME: Final = 600
MAX_STATES: Final = 2000
"""Anybody can add one. So the oldest make room, and nobody is refused."""


def _secret() -> str:
    return secrets.token_urlsafe(32)


@dataclass(frozen=True, slots=True)
class Pending:
    realm: str
    redirect: str
    nonce: str = field(default_factory=_secret, repr=False)
    verifier: str = field(default_factory=_secret, repr=False)


def add(settings: Settings, pending: Pending) -> str:
    """Return its state."""
    state, directory = _secret(), settings.at(DIRECTORY)
    with raising(OpenIdError, OSError):
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        for name in sorted(path.name for path in directory.iterdir())[: 1 - MAX_STATES]:
            (directory / name).unlink(missing_ok=True)
        descriptor = os.open(directory / f"{time.time_ns()}-{_name(state)}", os.O_WRONLY | os.O_CREAT, 0o600)
        with os.fdopen(descriptor, "w", encoding="utf-8") as file:
            json.dump(asdict(pending), file)
    return state


def take(settings: Settings, state: str, redirect: str) -> Pending:
    """Return a pending login, once."""
    path: Path | None = next(settings.at(DIRECTORY).glob(f"*-{_name(state)}"), None)
    with suppress(OSError, ValueError, TypeError):
        if path is not None:
            pending = Pending(**json.loads(path.read_bytes()))
            path.unlink()  # only one of two callers succeeds
            age = time.time() - int(path.name.partition("-")[0]) / 1e9
            if abs(age) <= LIFETIME and pending.redirect == redirect:
                return pending
    raise OpenIdError("the state is unknown on this node, used, expired, or for another address")


def _name(state: str) -> str:
    return hashlib.sha256(state.encode("utf-8", "replace")).hexdigest()
