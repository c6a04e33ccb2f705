"""Derives the backups from a repository's list of snapshots. Pure.

restic also saves a snapshot that lacks files. So a snapshot is a backup only if a *record* names its tree:
a second, empty snapshot that is written after restic has succeeded, and has its entries as tags. Notes,
protection and deletion are later records, which need neither an exclusive lock nor the right to delete.
"""

from __future__ import annotations

import base64
import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, replace
from typing import Any, Final

DATA_TAG: Final = "quorate"
RECORD_TAG: Final = "quorate-record"
_ENTRY: Final = "v1="


@dataclass(frozen=True, slots=True, kw_only=True)
class Backup:
    name: str = ""
    tree: str = ""
    """The hash of its content. Unlike the snapshot's ID, it survives ``restic copy`` and ``restic tag``."""
    snapshot: str = ""
    time: int = 0
    size: int = 0
    cluster: str = ""
    guest: str = ""
    """With ``cluster``, its origin; the node's name for the cluster's configuration."""
    notes: str = ""
    protected: bool = False
    deleted: bool = False
    revision: int = 0

    def to_tag(self) -> str:
        values = {key: value for key, value in asdict(self).items() if value and key != "snapshot"}
        return (
            _ENTRY
            + base64.urlsafe_b64encode(
                json.dumps(values, ensure_ascii=False).encode(errors="replace")
            ).decode()
        )

    @property
    def rank(self) -> tuple[int, bool, bool, str]:
        """Of two concurrent changes, the one that keeps the data wins."""
        return self.revision, not self.deleted, self.protected, self.notes


_TYPES: Final = {key: type(value) for key, value in asdict(Backup()).items()}


@dataclass(frozen=True, slots=True, kw_only=True)
class Catalog:
    """All but ``backups`` are snapshot IDs."""

    backups: Mapping[str, Backup]
    """By name, oldest first."""
    unrecorded: Mapping[str, str]
    """With their trees: those that lack files, or whose worker has not recorded them yet, or died."""
    obsolete: Sequence[str]
    """Deleted backups, and records that later ones replace."""
    deletions: Sequence[str]
    """The records of deletions. Forget them after the `obsolete` ones, or a backup could reappear."""


def parse_catalog(snapshots: Sequence[Mapping[str, Any]], *, is_append_only: bool = False) -> Catalog:
    """``is_append_only``: ignore deletions, with which a compromised node could hide the backups."""
    data, records = {}, {}
    for snapshot in snapshots:
        if RECORD_TAG in (tags := snapshot.get("tags") or ()):
            records[snapshot["id"]] = [_parse_entry(tag) for tag in tags if tag != RECORD_TAG]
        elif DATA_TAG in tags:
            data[snapshot["id"]] = snapshot["tree"]
    entries = [
        each
        for record in records.values()
        for each in record
        if each and not (is_append_only and each.deleted)
    ]
    latest = {each.tree: each for each in sorted(entries, key=lambda each: each.rank)}
    found = [replace(latest[tree], snapshot=snapshot) for snapshot, tree in data.items() if tree in latest]
    obsolete, deletions = [each.snapshot for each in found if each.deleted], list[str]()
    for snapshot_id, record in records.items():
        current = [each for each in record if each is None or each == latest.get(each.tree)]
        if record and all(each is not None and each.deleted for each in current):
            (deletions if current else obsolete).append(snapshot_id)
    return Catalog(
        backups={each.name: each for each in sorted(found, key=lambda each: each.time) if not each.deleted},
        unrecorded={snapshot: tree for snapshot, tree in data.items() if tree not in latest},
        obsolete=obsolete,
        deletions=deletions,
    )


def _parse_entry(tag: str) -> Backup | None:
    """Return None for a tag of a later version, or of somebody else."""
    try:
        values = (
            json.loads(base64.urlsafe_b64decode(tag.removeprefix(_ENTRY))) if tag.startswith(_ENTRY) else None
        )
    except (ValueError, RecursionError):
        return None
    if not isinstance(values, dict) or any(
        type(value) is not _TYPES.get(key) for key, value in values.items()
    ):
        return None
    return Backup(**values)
