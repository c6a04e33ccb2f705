"""Derives the backups from a repository's list of snapshots. Pure.

restic also saves a snapshot that lacks files. So a snapshot is listed only if a *record* names its tree:
a second, empty snapshot that has its entries as tags. It is written after restic has succeeded, or after the
snapshot's content has proven it complete. Notes, protection and deletion are later records, which need
neither an exclusive lock nor the right to delete.
"""

from __future__ import annotations

import base64
import json
import re
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from datetime import datetime
from typing import Any, Final

from quorate.storage.archive_names import parse_snapshot_name
from quorate.storage.backends.restic.damage_markers import Markers, parse_markers

DATA_TAG: Final = "quorate"
RECORD_TAG: Final = "quorate-record"
FAILED_TAG: Final = "failed="
"""In a record, before the tree of a snapshot for which restic has reported errors."""
CONFIG_PREFIX: Final = "cluster-config-"
_ENTRY: Final = "v1="
_ANY_ENTRY: Final = re.compile(r"v\d+=")
_CONFIG_NAME: Final = re.compile(rf"{CONFIG_PREFIX}(?P<node>.+)-\d+-[0-9a-f]{{8}}")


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
    def label(self) -> str:
        """Such as ``qemu-100`` or ``config-n1``."""
        is_config = self.name.startswith(CONFIG_PREFIX)
        return f"config-{self.guest}" if is_config else "-".join(self.name.split("-")[1:3])

    @property
    def rank(self) -> tuple[int, bool, bool, str]:
        """Of two concurrent changes, the one that keeps the data wins."""
        return self.revision, not self.deleted, self.protected, self.notes


_TYPES: Final = {key: type(value) for key, value in asdict(Backup()).items()}


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    entries: Sequence[Backup]
    trees: Sequence[str]
    """Those of its entries, and of the snapshots that it marks as failed."""
    is_understood: bool
    is_durable: bool
    """False if version 0.4 wrote it: ``restic forget`` and ``restic copy --tag`` drop those."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Catalog:
    """Snapshots are given by their IDs."""

    backups: Mapping[str, Backup]
    """By name, oldest first."""
    unrecorded: Mapping[str, str]
    """With their trees: those that lack files, or whose worker has not recorded them yet, or died."""
    obsolete: Sequence[str]
    """Deleted backups, and records that later ones replace."""
    deletions: Sequence[str]
    """The records of deletions. Forget them after the `obsolete` ones, or a backup could reappear."""
    records: Mapping[str, Record] = field(default_factory=dict)
    trees: frozenset[str] = frozenset()
    """Of all snapshots with data."""
    orphans: Sequence[Backup] = ()
    """What the `unrecorded` snapshots claim to be, except those that are known to have failed."""
    damage_markers: Markers = field(default_factory=Markers)


def parse_catalog(snapshots: Sequence[Mapping[str, Any]], *, is_append_only: bool = False) -> Catalog:
    """``is_append_only``: ignore deletions, with which a compromised node could hide the backups."""
    data, records = {}, {}
    for snapshot in snapshots:
        if RECORD_TAG in (tags := snapshot.get("tags") or ()):
            records[snapshot["id"]] = _parse_record(tags)
        elif DATA_TAG in tags:
            data[snapshot["id"]] = snapshot
    trees = {key: snapshot["tree"] for key, snapshot in data.items()}
    # A copy must outlive the deletions in its source. `restic tag` sets the same field, and so undoes them
    copied = {snapshot["id"] for snapshot in snapshots if snapshot.get("original")}
    entries = [
        each
        for key, record in records.items()
        for each in record.entries
        if not (each.deleted and (is_append_only or key in copied))
    ]
    latest = {each.tree: each for each in sorted(entries, key=lambda each: each.rank)}
    found = [replace(latest[tree], snapshot=key) for key, tree in trees.items() if tree in latest]
    obsolete, deletions = [each.snapshot for each in found if each.deleted], list[str]()
    for key, record in records.items():
        current = [each for each in record.entries if each == latest.get(each.tree)]
        if record.entries and record.is_understood and all(each.deleted for each in current):
            (deletions if current else obsolete).append(key)
    backups = {each.name: each for each in sorted(found, key=lambda each: each.time) if not each.deleted}
    known = {tree for record in records.values() if not record.entries for tree in record.trees} | {*latest}
    drafts = (_describe(data[key]) for key, tree in trees.items() if tree not in known)
    return Catalog(
        backups=backups,
        unrecorded={key: tree for key, tree in trees.items() if tree not in latest},
        obsolete=obsolete,
        deletions=deletions,
        records=records,
        trees=frozenset(trees.values()),
        orphans=[each for each in drafts if each and each.name not in backups],
        damage_markers=parse_markers(snapshots),
    )


def _parse_record(tags: Sequence[str]) -> Record:
    parsed = [_parse_entry(tag) for tag in tags if _ANY_ENTRY.match(tag)]
    entries = [each for each in parsed if each]
    trees = [each.tree for each in entries]
    trees += [tag.removeprefix(FAILED_TAG) for tag in tags if tag.startswith(FAILED_TAG)]
    return Record(
        entries=entries, trees=trees, is_understood=bool(trees) and all(parsed), is_durable=DATA_TAG in tags
    )


def _describe(snapshot: Mapping[str, Any]) -> Backup | None:
    """Read a backup's attributes from its own tags. Those of version 0.4 have only name and cluster."""
    tags = snapshot["tags"]
    if (draft := next(filter(None, map(_parse_entry, tags)), None)) is None:
        if not (names := [tag for tag in tags if parse_snapshot_name(tag) or _CONFIG_NAME.fullmatch(tag)]):
            return None
        draft = Backup(
            name=names[0],
            time=int(datetime.fromisoformat(snapshot["time"]).timestamp()),
            cluster=next((tag.removeprefix("cluster=") for tag in tags if tag.startswith("cluster=")), ""),
            guest=config["node"] if (config := _CONFIG_NAME.fullmatch(names[0])) else "",
        )
    return replace(draft, snapshot=snapshot["id"], tree=snapshot["tree"], deleted=False, revision=0)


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
