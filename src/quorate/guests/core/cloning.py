"""The options of a clone, and the part of it that depends on the guest's type."""

from __future__ import annotations

from contextlib import AbstractContextManager
from typing import Protocol

from quorate.base.dataclass import dataclass
from quorate.config.guest import GuestFile
from quorate.config.keyvalue import KeyValues
from quorate.guests.core.bandwidth import Limit


@dataclass(frozen=True, kw_only=True)
class CloneRequest:
    """None keeps what the source has."""

    name: str | None = None
    """A VM's name, or a container's host name."""
    description: str | None = None
    full: bool | None = None
    """None links the volumes of a template where their storage allows it."""
    storage: str | None = None
    format: str | None = None
    snapshot: str | None = None
    node: str | None = None
    limit: Limit | None = None


class Cloner(Protocol):
    """Carries out one `CloneRequest` for the clone workflow. Methods raise GuestError."""

    lock: str
    """The ``lock`` key of the incomplete clone."""

    def hold_source(self) -> AbstractContextManager[GuestFile]:
        """Yield the source's config, and keep other tasks from changing the guest."""

    def plan(self, source: KeyValues) -> list[str]:
        """Check that this config section can be cloned, and list the storages of the new volumes."""

    def build(self, source: KeyValues, new_vmid: int, created: list[str]) -> GuestFile:
        """Link or copy the volumes, appending each to ``created``. Return a config with a new identity."""
