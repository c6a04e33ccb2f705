"""``backup-status/SUBJECT.jobs``: which job wrote each backup of a VMID or of a `config_subject`. Pure."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterable
from dataclasses import field, replace
from typing import Any, Final

from quorate.base.dataclass import dataclass

BY_HAND: Final = ""
MAX_BACKUPS: Final = 500
"""For each job. The job of an older backup counts as unknown."""


@dataclass(frozen=True, slots=True)
class JobRecord:
    backups: dict[str, list[str]] = field(default_factory=dict)
    """By job ID or `BY_HAND`: the digests of its backups' names, oldest first. Digests save space."""
    extra: dict[str, Any] = field(default_factory=dict)

    def with_backup(self, job: str, name: str) -> JobRecord:
        digests = [*self.backups.get(job, ()), _digest(name)][-MAX_BACKUPS:]
        return replace(self, backups={**self.backups, job: digests})

    def without(self, names: Iterable[str]) -> JobRecord:
        gone = {*map(_digest, names)}
        backups = {job: [each for each in own if each not in gone] for job, own in self.backups.items()}
        return replace(self, backups={job: own for job, own in backups.items() if own})

    def by_job(self, names: Collection[str]) -> dict[str | None, set[str]]:
        """Group backups by their job; None stands for an unknown one."""
        known = {_digest(name): name for name in names}
        groups: dict[str | None, set[str]] = {
            job: {known[each] for each in own if each in known} for job, own in self.backups.items()
        }
        return {**groups, None: set(names).difference(*groups.values())}


def config_subject(node: str) -> str:
    """Return the subject for a node's dumps of the cluster's configuration."""
    return f"cluster-config.{node}"


def _digest(name: str) -> str:
    return hashlib.sha256(name.encode(errors="surrogateescape")).hexdigest()[:10]
