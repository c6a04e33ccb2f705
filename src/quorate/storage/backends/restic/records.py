"""Labels records so that restic's own commands keep them with their backups, and plans their merging. Pure.

``restic forget`` keeps the newest snapshot of each host and path, so every record has its own of both.
``restic copy --tag`` selects by tags, so a record has those of its backups.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from datetime import UTC, datetime
from typing import Final, NamedTuple

from quorate.storage.backends.restic.catalog import DATA_TAG, RECORD_TAG, Backup, Catalog

MAX_ENTRIES: Final = 500
MAX_NOTES: Final = 100_000
"""Characters in one record. Both limits keep the command line short."""
MAX_UNMERGED: Final = 6
"""Records of one guest. Each slows all listings a little, but a merge costs a start of restic."""


class Merge(NamedTuple):
    rewrite: list[Backup]
    forget: list[str]
    """Records that are redundant once all of ``rewrite`` is saved."""


def selection_tags(backup: Backup) -> tuple[str, ...]:
    return DATA_TAG, backup.name, backup.label, f"cluster={backup.cluster}"


def record_arguments(backups: Sequence[Backup], entries: Iterable[str], token: str) -> list[str]:
    """Return the arguments for a restic whose time zone is UTC. ``token``: random."""
    # Just before its newest backup: `latest` must mean that backup, and both must expire together
    newest = {_guest(each): each.time for each in sorted(backups, key=lambda each: each.time)}
    time = datetime.fromtimestamp(min(newest.values()) - 1, UTC)
    tags = dict.fromkeys((RECORD_TAG, *(tag for each in backups for tag in selection_tags(each)), *entries))
    return [
        *("backup", "--quiet", "--force", "--stdin", f"--time={time:%Y-%m-%d %H:%M:%S}"),
        *(f"--stdin-filename=record-{token}", f"--host={RECORD_TAG}-{token}"),
        *(f"--tag={tag}" for tag in tags),
    ]


def batches(backups: Iterable[Backup]) -> Iterator[list[Backup]]:
    """Split entries into records. Only deletions, which last until the next maintenance, mix guests."""
    groups: dict[tuple[str, str] | None, list[Backup]] = {}
    for backup in backups:
        groups.setdefault(None if backup.deleted else _guest(backup), []).append(backup)
    for group in groups.values():
        batch, notes = list[Backup](), 0
        for backup in group:
            if len(batch) == MAX_ENTRIES or notes > MAX_NOTES:
                yield batch
                batch, notes = [], 0
            batch.append(backup)
            notes += len(backup.notes)
        yield batch


def plan_merge(earlier: Catalog, catalog: Catalog, *, is_append_only: bool = False) -> Merge:
    """Replace the records of version 0.4, and those of guests that have many.

    A listing is not atomic, so a backup counts as gone only if ``earlier`` also had its record without it.
    """
    live = {each.tree: each for each in catalog.backups.values()}
    records = {key: record for key, record in catalog.records.items() if record.is_understood}
    durable = {(each.tree, each.rank) for one in records.values() if one.is_durable for each in one.entries}
    fragile = [each for each in live.values() if (each.tree, each.rank) not in durable]
    if is_append_only:
        return Merge(fragile, [])
    due, counts = {*map(_guest, fragile)}, Counter[tuple[str, str]]()
    for record in records.values():
        counts.update(guests := {_guest(each) for each in record.entries if each.tree in live})
        if guests and max(record.entries, key=lambda each: each.time).tree not in live:
            due |= guests  # or `latest` could mean this record
    counts.subtract(_guest(batch[0]) for batch in batches(live.values()))
    due |= {guest for guest, surplus in counts.items() if surplus >= MAX_UNMERGED}
    rewrite = {tree: each for tree, each in live.items() if _guest(each) in due}
    present = earlier.trees | catalog.trees
    forget = [
        key
        for key, record in records.items()
        if all(tree in rewrite or (key in earlier.records and tree not in present) for tree in record.trees)
    ]
    return Merge([*rewrite.values()], forget)


def _guest(backup: Backup) -> tuple[str, str]:
    return backup.cluster, backup.label
