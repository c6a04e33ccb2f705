"""Backs up one guest into a repository. Locks, hooks, limits and retention are those of an archive."""

from __future__ import annotations

import secrets
from dataclasses import replace
from functools import cached_property

from quorate.backup import guest_backup
from quorate.backup.restic.store import RepositoryStore
from quorate.backup.restic.upload import Summary, Upload
from quorate.backup.source import Source
from quorate.storage.archive_names import SNAPSHOT_SUFFIX
from quorate.storage.backends.restic.cache import trim_cache
from quorate.storage.backends.restic.catalog import Backup
from quorate.storage.backends.restic.repository import Repository


class RepositoryBackup(guest_backup.GuestBackup):
    """Implements `upload.UploadSession`."""

    def run(self) -> None:
        super().run()
        try:
            trim_cache(self._host.settings, self._repository.name)
        except OSError as err:
            self.log.warning(f"unable to trim restic's cache: {err}")

    def upload(self) -> Upload:
        self.log.info(f"creating backup '{self._path}'")
        return Upload(self._repository, self._draft, f"{self._kind}-{self._vmid}", self.options, self.log)

    def publish(self, summary: Summary) -> None:
        self._repository.publish(replace(self._draft, snapshot=summary.snapshot, size=summary.size))
        self._published(summary.size)

    @property
    def _repository(self) -> Repository:
        assert isinstance(self._store, RepositoryStore)
        return self._store.repository

    @property
    def _path(self) -> str:
        return f"{self._repository.name}:backup/{self._name}" if self._name else ""

    @cached_property
    def _draft(self) -> Backup:
        cluster, guest = self._origin.stamp
        notes, protected = self._annotations()
        return Backup(
            name=self._name,
            time=int(self._started),
            cluster=cluster,
            guest=guest,
            notes=notes or "",
            protected=protected,
        )

    def _taken_names(self) -> list[str]:
        """This first access also fails the backup, or waits, before the guest is disturbed."""
        repository = self._repository
        repository.say, repository.lock_timeout = self.log.info, self._context.options["lockwait"] * 60
        return [*super()._taken_names(), *repository.read_catalog(is_writing=True).backups]

    def _extension(self, source: Source) -> str:
        """Another cluster may save the same VMID in the same second."""
        return secrets.token_hex(4) + SNAPSHOT_SUFFIX
