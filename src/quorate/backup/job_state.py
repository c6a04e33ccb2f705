"""A backup job's state on this node, in the original's file: the time and result of its last run."""

from __future__ import annotations

from dataclasses import asdict, field, replace
from pathlib import Path
from typing import Final
from urllib.parse import quote

from quorate.base.dataclass import dataclass
from quorate.base.records import Record
from quorate.base.settings import Settings
from quorate.tasks import TaskStore, Upid, UpidError, task_status

JOURNAL: Final = "/var/lib/vzdump"
"""The directory of `journal`, which the scheduler watches without importing that module."""
DIRECTORY: Final = "/var/lib/pve-manager/jobs"
_TYPES: Final = {"state": str, "time": int, "updated": int, "upid": str, "msg": str, "config": dict}


@dataclass(frozen=True, slots=True, kw_only=True)
class JobState:
    state: str = "created"
    """``created``, then ``starting``, ``started``, ``stopped``."""
    time: int = 0
    """The last start."""
    updated: int = 0
    """The creation, or the last change of ``config``."""
    upid: str | None = None
    msg: str | None = None
    config: dict[str, object] = field(default_factory=dict)
    """The job's ``schedule`` and ``enabled``, to notice their change."""

    @property
    def error(self) -> str | None:
        """Why the last run failed."""
        return None if self.msg is None or self.msg.startswith(("OK", "WARNINGS")) else self.msg

    def last_time(self) -> int:
        """Return the time after which the next event counts."""
        return max(self.time, self.updated)


def read_state(settings: Settings, job: str) -> JobState | None:
    """Return None if the node has not seen the job, or the file is damaged."""
    return Record(_path(settings, job)).read_if_valid(
        lambda data: JobState(
            **{key: data[key] for key, kind in _TYPES.items() if isinstance(data.get(key), kind)}
        )
    )


def with_result(settings: Settings, state: JobState) -> JobState:
    """Add the result of a task that has ended since the state was saved."""
    if state.state != "started":
        return state
    try:
        upid = Upid.parse(state.upid or "")
    except UpidError:
        return replace(state, state="stopped", msg="unexpected status")
    if upid.is_running():
        return state
    return replace(state, state="stopped", msg=task_status(TaskStore(settings).log_path(upid)))


def write_state(settings: Settings, job: str, state: JobState) -> None:
    """Save a job's state. Raises OSError."""
    data = {key: value for key, value in asdict(state).items() if value is not None}
    Record(_path(settings, job), mode=0o644).write(dict(sorted(data.items())))


def remove_other_states(settings: Settings, jobs: set[str]) -> None:
    """Forget deleted jobs, so that a new one of the same ID starts afresh. Raises OSError."""
    for path in set(settings.at(DIRECTORY).glob("vzdump-*.json")) - {_path(settings, job) for job in jobs}:
        path.unlink(missing_ok=True)


def _path(settings: Settings, job: str) -> Path:
    return settings.at(DIRECTORY) / f"vzdump-{quote(job, safe='')}.json"
