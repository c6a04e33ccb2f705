"""The result of the last unattended activation of each storage, kept until the next boot."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Set
from pathlib import Path
from typing import Final, NamedTuple

from quorate.base.durable import write_file
from quorate.base.settings import Settings
from quorate.config.storage import Storage
from quorate.node.usage import Space
from quorate.storage.usage import Directory, Status

DIRECTORY: Final = "/run/quorate-storage/attempts"
REVISION: Final = 2
"""Raised when an activation gets a new step, so that an upgraded node repeats it without a reboot."""
SANDBOX_MOUNTS: Final = frozenset({"/boot", "/home", "/root", "/usr"})
"""The status daemon sees these as mount points even where other processes do not."""


class Attempt(NamedTuple):
    """An activation result, valid while the storage has this `fingerprint`. ``failure``: empty on success."""

    fingerprint: str = ""
    failure: str = ""


def fingerprint(storage: Storage, status: Status, mounted: Set[str]) -> str:
    """Hash the inputs that invalidate a result: options, whether the storage responds, mounts above it."""
    place = status.storage.place
    path = Path(place.path if isinstance(place, Directory) else "/")
    above = sorted(filter(path.is_relative_to, mounted - SANDBOX_MOUNTS))
    facts = [
        REVISION,
        storage.kind,
        storage.content,
        storage.shared,
        dict(storage.options),
        isinstance(status.space, Space),
        above,
    ]
    return hashlib.sha256(json.dumps(facts, sort_keys=True).encode()).hexdigest()


def read_attempt(settings: Settings, name: str) -> Attempt:
    """Without a readable record, the result matches no fingerprint."""
    try:
        return Attempt(*(settings.at(DIRECTORY) / name).read_text("utf-8", "replace").split("\n", 1))
    except OSError:
        return Attempt()


def write_attempt(settings: Settings, name: str, attempt: Attempt) -> None:
    """Record the result of an activation. Raises OSError."""
    settings.at(DIRECTORY).mkdir(parents=True, exist_ok=True)
    content = "\n".join(attempt).encode(errors="replace")
    write_file(settings.at(DIRECTORY) / name, content, mode=0o600, durable=False)
