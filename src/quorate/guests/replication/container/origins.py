"""The state that each replica of a container last received on this node.

Once the container runs here, this shows its former node that the volumes there hold no unreplicated write.
Losing it costs a needless copy of them.
"""

from __future__ import annotations

from collections.abc import Iterable
from contextlib import suppress

from quorate.base.records import Record
from quorate.base.settings import Settings
from quorate.storage.names import StorageError
from quorate.storage.replicas.paths import durable_directory


def read_origins(settings: Settings, vmid: int) -> dict[str, str]:
    """Return the states by volume ID."""
    return _record(settings, vmid).read_if_valid(lambda values: dict(values["volumes"])) or {}


def record_origins(settings: Settings, vmid: int, volids: Iterable[str], state: str) -> None:
    """Call after a commit."""
    with suppress(StorageError):
        _record(settings, vmid).write({"volumes": dict.fromkeys(volids, state)})


def forget_origins(settings: Settings, vmid: int) -> None:
    """Call before a commit, which may bring another node's older data. Raises StorageError."""
    _record(settings, vmid).write(None)


def _record(settings: Settings, vmid: int) -> Record:
    return Record(durable_directory(settings, vmid) / "origins.json", StorageError, version=1)
