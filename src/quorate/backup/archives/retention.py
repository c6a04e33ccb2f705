"""Decides which backups a retention policy keeps. Pure; independent of the current time."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from datetime import datetime
from typing import Any, Final, Literal

from quorate.base.dataclass import dataclass
from quorate.config.backup.job_record import BY_HAND, JobRecord
from quorate.config.backup.options import PERIODS
from quorate.storage.archive_names import ArchiveName

Mark = Literal["keep", "remove", "protected", "renamed"]

_PERIOD_OF: Final[Mapping[str, Callable[[datetime], object]]] = {
    "last": lambda time: time,
    "hourly": lambda time: (time.date(), time.hour),
    "daily": lambda time: time.date(),
    "weekly": lambda time: time.isocalendar()[:2],
    "monthly": lambda time: (time.year, time.month),
    "yearly": lambda time: time.year,
}


@dataclass(frozen=True, slots=True)
class Retention:
    """``rules``: period and count, in the order in which they apply. Without any, everything is kept."""

    rules: tuple[tuple[str, int], ...] = ()
    jobs: tuple[JobRetention, ...] = ()
    """The jobs of one guest on the same target. What any of them keeps is kept too."""

    @classmethod
    def from_options(cls, options: Mapping[str, Any]) -> Retention | None:
        """Read ``prune-backups``, or the former ``maxfiles``; return None if neither is set."""
        if "prune-backups" not in options and "maxfiles" not in options:
            return None
        keep = options.get("prune-backups", {"keep-last": options.get("maxfiles")})
        if keep.get("keep-all"):
            return cls()
        return cls(tuple((period, count) for period in PERIODS if (count := keep.get(f"keep-{period}"))))

    @property
    def limit(self) -> int:
        """The most backups of one guest that are kept; 0 for no limit."""
        return sum(count for _, count in self.rules)

    def to_text(self, separator: str = ",") -> str:
        return (
            separator.join(sorted(f"keep-{period}={count}" for period, count in self.rules)) or "keep-all=1"
        )

    def kept(self, times: Mapping[str, datetime]) -> set[str]:
        """Return the names to keep among the backups of one guest."""
        if not self.rules:
            return set(times)
        kept: set[str] = set()
        undecided = sorted(times, key=lambda name: (times[name], name), reverse=True)
        for period, count in self.rules:
            period_of = _PERIOD_OF[period]
            covered = {period_of(times[name]) for name in kept}
            used: set[object] = set()
            decided = set()
            for name in undecided:
                current = period_of(times[name])
                if current in covered:
                    continue
                if current not in used:
                    if len(used) == count:
                        break
                    used.add(current)
                    kept.add(name)
                decided.add(name)
            undecided = [name for name in undecided if name not in decided]
        return kept.union(*(job.kept(times) for job in self.jobs))

    def mark(self, archives: Iterable[ArchiveName], protected: Collection[str]) -> dict[str, Mark]:
        """Return the mark of each archive by its file name."""
        marks: dict[str, Mark] = {}
        groups: dict[tuple[str, int | None], dict[str, datetime]] = {}
        for archive in archives:
            if archive.name in protected:
                marks[archive.name] = "protected"
            elif archive.started is None:
                marks[archive.name] = "renamed"
            else:
                groups.setdefault((archive.kind, archive.vmid), {})[archive.name] = archive.started
        for times in groups.values():
            kept = self.kept(times)
            marks.update({name: "keep" if name in kept else "remove" for name in times})
        return marks


@dataclass(frozen=True, slots=True)
class JobRetention:
    """What a job keeps."""

    job: str
    retention: Retention | None
    """None: the job has no rules, so it keeps its own backups and has no claim to others."""
    record: JobRecord
    others: frozenset[str] = frozenset()
    """The other jobs that keep these backups."""

    def kept(self, times: Mapping[str, datetime]) -> set[str]:
        """Apply the rules to the job's own backups, and to all: it may have been started by hand.

        The backups of an unknown or a former job may be its own too, since clients replace jobs.
        """
        groups, rules = self.record.by_job(times), self.retention or Retention()
        own = groups.get(self.job, set())
        candidates = (own | names for job, names in groups.items() if job not in (BY_HAND, *self.others))
        kept = set[str]().union(*(rules.kept({name: times[name] for name in each}) for each in candidates))
        return kept if self.retention is None else kept | self.retention.kept(times)
