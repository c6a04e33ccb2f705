"""Inspects a backup in a repository without restoring it. Raises BackupError, StorageError."""

from __future__ import annotations

from collections.abc import Callable

from quorate.backup.archives.contents import progress_reporter
from quorate.backup.archives.reading import DamagedArchiveError
from quorate.backup.restic.containers import StoredContainer
from quorate.backup.restic.store import StoredBackup
from quorate.backup.restic.vm_restore import StoredVm
from quorate.backup.vm.config import CONFIG_FILE
from quorate.storage.backends.restic.process import Call, ResticError
from quorate.storage.backends.restic.repository import Repository


def read_config(stored: StoredBackup) -> bytes:
    return stored.file(CONFIG_FILE) if stored.is_vm else StoredContainer(stored).config


def without_cache(stored: StoredBackup) -> StoredBackup:
    """Return the backup as a new host would read it: restic caches snapshot files, index and trees."""
    cached = stored.repository
    repository = Repository(cached.host, cached.name, cached.storage)
    repository.uses_cache, repository.say = False, cached.say
    if (backup := repository.find_among(stored.name, cached.snapshots_of(stored.backup))) is None:
        raise DamagedArchiveError(f"'{stored}' is damaged or was deleted: its repository no longer lists it")
    return StoredBackup(repository, backup)


def verify(stored: StoredBackup, say: Callable[[str], None], bwlimit: int) -> None:
    """Read all its data, which restic authenticates, past the cache. Raises DamagedArchiveError."""
    report, size = progress_reporter(say), 0

    def count(data: bytes) -> None:
        nonlocal size
        report(size := size + len(data))

    try:
        stored = without_cache(stored)
        if stored.is_vm:
            saved = StoredVm(stored)
            saved.write_disks(dict.fromkeys(saved.header.devices, lambda _: None), bwlimit)
        else:
            stored.check_directories("/")
            arguments = ["dump", f"--limit-download={bwlimit}", stored.backup.snapshot, "/"]
            stored.repository.read(Call(f"read '{stored.name}'", arguments, consume=count))
    except ResticError as err:
        if err.is_damage:
            raise DamagedArchiveError(f"'{stored}' is damaged: {err}") from err
        raise
    say("all data OK")
