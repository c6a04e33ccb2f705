"""Makes backups of the snapshots that have lost their record, if their content proves them complete."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from quorate.backup.errors import BackupError
from quorate.backup.restic.containers import StoredContainer
from quorate.backup.restic.inventory import Inventory
from quorate.backup.restic.jail import ROOTFS
from quorate.backup.restic.segment_tree import DISKS_DIRECTORY
from quorate.backup.restic.segments import GROUP, parse_manifest
from quorate.backup.restic.store import MANIFEST, StoredBackup
from quorate.backup.vm.config import CONFIG_FILE
from quorate.configdb.backups import SUFFIX
from quorate.storage.backends.restic.catalog import CONFIG_PREFIX, Backup
from quorate.storage.backends.restic.process import Call, ResticError
from quorate.storage.backends.restic.repository import Repository

ADOPTED: Final = "adopted: its notes and protection may have been lost"
UNPROVEN: Final = "adopted without proof: it may lack files"
_BATCH: Final = 30
"""Backups that are recorded together. An interrupted run repeats at most as many."""


def adopt_snapshots(repository: Repository, *, accept_unproven: bool) -> None:
    """Call this after all data was verified. Raises StorageError."""
    catalog, pending = repository.read_catalog(), list[Backup]()
    names = {*catalog.backups}
    for draft in sorted(catalog.orphans, key=lambda each: (each.cluster, each.name)):
        if draft.name in names:
            continue
        try:
            pending.append(_adopted(stored := StoredBackup(repository, draft), accept_unproven))
        except BackupError as err:
            repository.host.out.warning(f"not adopting snapshot {draft.snapshot[:8]} ({draft.name}): {err}")
            continue
        names.add(draft.name)
        repository.say(f"adopting '{stored}'" + (" as protected" if pending[-1].protected else ""))
        if len(pending) == _BATCH:
            repository.write_records(pending)
            pending = []
    repository.write_records(pending)


def _adopted(stored: StoredBackup, accept_unproven: bool) -> Backup:
    """Its revision stays 0, so that the original record wins if it arrives later."""
    draft, note = stored.backup, ADOPTED
    try:
        meta = stored.meta
    except ResticError as err:
        if "not found in snapshot" not in err.messages:
            raise
        raise BackupError("it lacks the configuration") from err
    if draft.name.startswith(CONFIG_PREFIX):
        if not any(name.endswith(SUFFIX) for name in meta):
            raise BackupError("it lacks the configuration")
        return replace(draft, size=sum(map(len, meta.values())))
    if stored.is_vm:
        size = _check_vm(stored)
    elif (proven := _check_container(stored)) is not None:
        size = proven
    elif accept_unproven:
        size, note = _list_files(stored, lambda _path, _size: None), UNPROVEN
    else:
        raise BackupError(
            "version 0.4 saved no inventory of a container's files, so it may lack some."
            f" To accept that, run 'pvesm maintain {stored.repository.name} --adopt unproven'"
        )
    return replace(draft, size=size, protected=True, notes=f"{draft.notes}\n{note}".lstrip())


def _check_vm(stored: StoredBackup) -> int:
    manifest = parse_manifest(stored.meta)
    for name in (CONFIG_FILE, *manifest.configs):
        stored.file(name)
    expected, found = Inventory(()), Inventory(())
    for key, table in manifest.tables.items():
        for index in table.present():
            expected.add(f"/{DISKS_DIRECTORY}/{key}/{index // GROUP:05}/{index:08} {table.length(index)}")

    def visit(path: str, size: int) -> None:
        if size and path.startswith(f"/{DISKS_DIRECTORY}/"):
            found.add(f"{path} {size}")

    size = _list_files(stored, visit)
    if found.to_values() != expected.to_values():
        raise BackupError("it is incomplete: its segments differ from its manifest")
    return size


def _check_container(stored: StoredBackup) -> int | None:
    """Return its size; None if it has no inventory."""
    StoredContainer(stored)  # checks the configuration and the manifest
    if (expected := json.loads(stored.file(MANIFEST)).get("inventory")) is None:
        return None
    try:
        found, digest = Inventory(expected["excluded"]), expected["digest"]
    except (LookupError, TypeError) as err:
        raise BackupError(f"its inventory is invalid: {err}") from err
    size = _list_files(stored, lambda path, _size: path.startswith(f"{ROOTFS}/") and found.add(path))
    if found.to_values()["digest"] != digest:
        raise BackupError("it is incomplete: its files differ from its inventory")
    return size


def _list_files(stored: StoredBackup, visit: Callable[[str, int], object]) -> int:
    """Pass each path and size to ``visit``; return the total size."""
    rest, total = b"", 0

    def consume(data: bytes) -> None:
        nonlocal rest, total
        *lines, rest = (rest + data).split(b"\n")
        for node in map(json.loads, lines):
            if "path" in node:
                visit(node["path"], size := node.get("size", 0))
                total += size

    arguments = ["ls", "--no-lock", "--json", stored.backup.snapshot]
    stored.repository.run(Call(f"list '{stored.name}'", arguments, consume=consume))
    return total
