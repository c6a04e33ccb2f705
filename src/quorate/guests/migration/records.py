"""What each node writes down of a migration before it acts, to put itself in order after a crash."""

from __future__ import annotations

import json
import os
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import Any, Final, Self

from quorate.base.records import Record as RecordFile
from quorate.base.settings import Settings
from quorate.guests.migration.incoming import Stage
from quorate.guests.migration.protocol import MigrationError

DIRECTORY: Final = "/var/lib/pve-manager/migrations"


@dataclass(kw_only=True)
class Record:
    """Kept on the node's own disk, in one file a guest."""

    vmid: int
    kind: str = "qemu"
    """Of the guest. Records without it are from versions that migrated only VMs."""

    @classmethod
    def path(cls, settings: Settings, vmid: int) -> Path:
        return settings.at(f"{DIRECTORY}/{vmid}.{cls.__name__.lower()}")

    @classmethod
    def load(cls, settings: Settings, vmid: int) -> Self | None:
        """None: there is none. One that cannot be read raises MigrationError: nobody may act then."""
        path = cls.path(settings, vmid)
        try:
            values: dict[str, Any] = json.loads(path.read_bytes())
            return cls(**values)
        except FileNotFoundError:
            return None
        except (OSError, ValueError, TypeError) as err:
            raise MigrationError(f"unable to read the record of a migration, '{path}': {err}") from err

    def save(self, settings: Settings) -> None:
        """On disk when it returns."""
        RecordFile(self.path(settings, self.vmid), MigrationError).write(asdict(self))

    def update(self, settings: Settings, *, durable: bool) -> None:
        """`save` where a guest waits for it: what has the same length is written in the old one's place.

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
    """On the node that the guest leaves."""

    target: str
    address: str
    """Of the target, for the connections of this migration."""
    running: bool
    was_paused: bool = False
    renamed: dict[str, str] = field(default_factory=dict)
    """Volumes whose names on the target are in the guest's file already."""
    original: dict[str, dict[str, str]] = field(default_factory=dict)
    """By section and key: the values that those names replaced. Version 0.2 recorded none."""
    local: list[str] = field(default_factory=list)
    """Volumes that are freed here once the guest is gone."""
    may_have_moved: bool = False
    original_text: str | None = None
    """Of a container: its config before it got the names of the target's volumes."""
    shutdown_timeout: int | None = None
    """Of a container, from the moment that it may be shutting down until it is started here again."""
    replicated: list[str] = field(default_factory=list)
    """Volumes that stay here as the replica."""
    replica_job: str = ""
    replica_method: str = ""


@dataclass(kw_only=True)
class Arriving(Record):
    """On the node that the guest comes to."""

    source: str
    running: bool
    was_paused: bool = False
    stage: int = Stage.NONE
    before: list[str] = field(default_factory=list)
    """Volumes with the guest's number that were here already."""
    is_sealed: bool = False
    """Of a container: its volumes are complete, flushed and unmounted."""


def recorded(kind: type[Record], settings: Settings) -> list[int]:
    """Guests of which there is such a record."""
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
