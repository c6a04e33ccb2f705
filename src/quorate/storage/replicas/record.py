"""The record of a VM's replicated volumes on one node, and its stored format. Pure.

Each replication run gives the content of all disks a unique name, a *state*. The record says of each volume:
"it equals state X except in these clusters". Source and target keep the same kind of record.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import field
from typing import Any, Final

from quorate.base.dataclass import dataclass
from quorate.storage.replicas.clusters import Ranges, decode_ranges, encode_ranges

VERSION: Final = 1
RECORD: Final = "record.json"

States = Mapping[str, Ranges]
"""By state: the clusters in which a volume may differ from it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Entry:
    """What is known about one volume."""

    states: States = field(default_factory=dict)
    complete: bool = True
    """False until its first copy is committed: nothing but replication may use it."""
    written: bool = True
    """It may hold data that no other node has. False for a mere replica."""
    stamp: str = ""
    """For a file: changes with every write, so that another program's write invalidates the states."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Pending:
    """A committed run whose journal may not be in the volumes yet."""

    state: str
    volumes: tuple[str, ...]
    """In the order of the journal's volume numbers."""


@dataclass(kw_only=True)
class Record:
    volumes: dict[str, Entry] = field(default_factory=dict)
    pending: Pending | None = None

    @property
    def is_dispensable(self) -> bool:
        """Return whether it only saves work: it marks no volume as unfinished."""
        return self.pending is None and all(entry.complete for entry in self.volumes.values())


def state_name(job: str, token: str) -> str:
    """Return the name of a new state. ``token``: random."""
    return f"{job}.{token}"


def job_of(state: str) -> str:
    """Return the job whose run created a state."""
    return state.partition(".")[0]


def encode_record(record: Record) -> bytes:
    volumes = {
        volid: {
            "states": encode_states(entry.states),
            "complete": entry.complete,
            "written": entry.written,
            "stamp": entry.stamp,
        }
        for volid, entry in record.volumes.items()
    }
    pending = record.pending and {"state": record.pending.state, "volumes": record.pending.volumes}
    content = {"version": VERSION, "volumes": volumes, "pending": pending}
    return json.dumps(content, separators=(",", ":")).encode() + b"\n"


def decode_record(data: bytes) -> Record:
    """Parse a stored record. Raises ValueError."""
    try:
        content = json.loads(data)
        if content["version"] != VERSION:
            raise ValueError(f"it has version {content['version']}, and this release reads version {VERSION}")
        volumes = {volid: _decode_entry(entry) for volid, entry in content["volumes"].items()}
        if (pending := content["pending"]) is not None:
            pending = Pending(state=str(pending["state"]), volumes=tuple(map(str, pending["volumes"])))
    except (KeyError, TypeError, AttributeError, RecursionError) as err:
        raise ValueError(f"unexpected content ({err})") from err
    return Record(volumes=volumes, pending=pending)


def encode_states(states: States) -> dict[str, list[int]]:
    return {state: encode_ranges(ranges) for state, ranges in states.items()}


def decode_states(content: Mapping[str, object]) -> dict[str, Ranges]:
    """Parse stored states. Raises ValueError."""
    return {state: decode_ranges(lengths) for state, lengths in content.items()}


def _decode_entry(content: Mapping[str, Any]) -> Entry:
    return Entry(
        states=decode_states(content["states"]),
        complete=content["complete"] is True,
        written=content["written"] is not False,
        stamp=str(content["stamp"]),
    )
