"""The write-ahead records from which each node recovers a migration after a crash."""

from __future__ import annotations

import json
import os
from dataclasses import asdict, field
from pathlib import Path
from typing import Any, Final, Self

from quorate.base.dataclass import dataclass
from quorate.base.records import Record as RecordFile
from quorate.base.settings import Settings
from quorate.guests.migration.incoming import Stage
from quorate.guests.migration.protocol import MigrationError

DIRECTORY: Final = "/var/lib/pve-manager/migrations"


@dataclass(kw_only=True)
class Record:
    """Stored on the node's local disk, in one file per guest."""

    vmid: int
    kind: str = "qemu"
    """The guest's type. Records without it are from versions that migrated only VMs."""

    @classmethod
    def path(cls, settings: Settings, vmid: int) -> Path:
        return settings.at(f"{DIRECTORY}/{vmid}.{cls.__name__.lower()}")

    @classmethod
    def load(cls, settings: Settings, vmid: int) -> Self | None:
        """Return the record, or None. Raises MigrationError if it is unreadable: no action is safe then."""
        path = cls.path(settings, vmid)
        try:
            values: dict[str, Any] = json.loads(path.read_bytes())
            return cls(**values)
        except FileNotFoundError:
            return None
        except (OSError, ValueError, TypeError) as err:
            raise MigrationError(f"unable to read the record of a migration, '{path}': {err}") from err

    def save(self, settings: Settings) -> None:
        """Write the record durably."""
        RecordFile(self.path(settings, self.vmid), MigrationError).write(asdict(self))

    def update(self, settings: Settings, *, durable: bool) -> None:
        """Like `save`, for use during downtime: a record of the same length is overwritten in place.

        That takes a third of the time. A power failure leaves the old record or the new one, and without
        ``durable`` either of them.
        """
        path, content = self.path(settings, self.vmid), json.dumps(asdict(self)).encode()
        try:
            with path.open("r+b", buffering=0) as file:
                if os.fstat(file.fileno()).st_size == len(content):
                    file.write(content)
                    if durable:
                        os.fdatasync(file.fileno())
                    return
        except FileNotFoundError:
            pass
        except OSError as err:
            raise MigrationError(f"unable to write '{path}': {err.strerror}") from err
        self.save(settings)

    def remove(self, settings: Settings) -> None:
        self.path(settings, self.vmid).unlink(missing_ok=True)


@dataclass(kw_only=True)
class Outgoing(Record):
    """The source node's record."""

    target: str
    address: str
    """Of the target, for the connections of this migration."""
    running: bool
    was_paused: bool = False
    renamed: dict[str, str] = field(default_factory=dict)
    """Volumes whose names on the target are in the guest's config already."""
    original: dict[str, dict[str, str]] = field(default_factory=dict)
    """By section and key: the values that those names replaced. Version 0.2 recorded none."""
    local: list[str] = field(default_factory=list)
    """Volumes that are freed here once the guest is gone."""
    with_snapshots: list[str] = field(default_factory=list)
    """The volumes of ``local`` whose snapshots are copied too."""
    may_have_moved: bool = False
    original_text: str | None = None
    """Of a container, or in a cold migration: the config before it got the names of the target's volumes."""
    shutdown_timeout: int | None = None
    """Of a restart, from the moment that the guest may be shutting down until it is started again."""
    replicated: list[str] = field(default_factory=list)
    """Volumes that stay here as the replica."""
    replica_job: str = ""
    replica_method: str = ""
    receipt: str = ""
    """Of a cold migration: what makes the names of its receipts on the target unique."""
    to_proxmox: bool = False


@dataclass(kw_only=True)
class Arriving(Record):
    """The target node's record."""

    source: str
    running: bool
    was_paused: bool = False
    stage: int = Stage.NONE
    before: list[str] = field(default_factory=list)
    """Volumes with the guest's VMID that were here already."""
    is_sealed: bool = False
    """Of a container: its volumes are complete, flushed and unmounted."""


def recorded(kind: type[Record], settings: Settings) -> list[int]:
    """List the guests that have a record of this type."""
    suffix = f".{kind.__name__.lower()}"
    try:
        found = [
            path.name.removesuffix(suffix)
            for path in settings.at(DIRECTORY).iterdir()
            if path.suffix == suffix
        ]
    except FileNotFoundError:
        return []
    return sorted(int(name) for name in found if name.isdecimal())
