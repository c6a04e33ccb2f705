"""What differs between VMs and containers in a cold migration."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Protocol

from quorate.base.dataclass import dataclass
from quorate.config.guest import GuestFile
from quorate.guests.core.guest import MigrationOptions


@dataclass(frozen=True, slots=True)
class LocalVolume:
    volid: str
    has_snapshots: bool
    keeps_name: bool = False


class ColdGuest(Protocol):
    """Its methods raise GuestError, MigrationError or StorageError."""

    def is_running(self) -> bool: ...

    def check_restart(self, options: MigrationOptions) -> None:
        """Raise unless the caller has agreed to a restart."""

    def volumes(self, file: GuestFile, options: MigrationOptions) -> tuple[list[LocalVolume], list[str]]:
        """Return the volumes to copy, and the blockers."""

    def shared_volumes(self, file: GuestFile, options: MigrationOptions) -> list[str]:
        """Return the volumes that the target is expected to see."""

    def misread(self, file: GuestFile) -> Iterator[str]:
        """List what Proxmox VE would misread in this type's options, each with its remedy."""

    def prepare_shutdown(self, options: MigrationOptions, default: int) -> int:
        """Return the timeout for the shutdown of the running guest."""

    def shut_down(self, seconds: int | None) -> None:
        """Regardless of its lock."""

    def start(self) -> None: ...

    def require_released(self) -> None:
        """Raise unless the target may use the volumes of the stopped guest."""

    def rename_volumes(self, file: GuestFile, renamed: Mapping[str, str]) -> None: ...

    def leave(self) -> None:
        """Drop what this node keeps of a guest besides its volumes."""

    def free(self, volid: str) -> None: ...
