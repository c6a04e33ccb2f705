"""When a node last found its guests equal to their replicas: ``/etc/pve/nodes/NODE/replicas/confirmed``.

One file covers all jobs of the node, so that unchanged guests cost one write. An entry extends only the
record whose time it names: it loses its effect when that record is replaced or withdrawn. Raises CfsError.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from functools import lru_cache
from typing import Final, NamedTuple

from quorate.cfs.client import Cfs
from quorate.guests.core.replicas.jobs import read_jobs

VERSION: Final = 1


class Confirmation(NamedTuple):
    recorded: int
    """The time in the replica's record."""
    time: int
    """The guest had flushed no further write by then, and the replica was intact afterwards."""


def read_confirmations(cfs: Cfs, source: str) -> Mapping[str, Confirmation]:
    """Return the entries by job. A file that is damaged or of a later version has none."""
    try:
        return _parse(cfs.read(_path(source)))
    except FileNotFoundError:
        return {}


def add_confirmations(cfs: Cfs, source: str, new: Mapping[str, Confirmation]) -> None:
    """Call on ``source``. A guest that has left keeps its entries until its jobs have followed it."""
    own = {job.id for job in read_jobs(cfs) if job.source == source}
    entries = {job: entry for job, entry in {**read_confirmations(cfs, source), **new}.items() if job in own}
    cfs.make_directory(_path(source).rpartition("/")[0])
    content = json.dumps({"version": VERSION, "jobs": entries}, separators=(",", ":"))
    cfs.write(_path(source), content.encode() + b"\n")


def remove_if_unused(cfs: Cfs, source: str, ending: str = "") -> None:
    """Delete the file of a node that has no job, or only the one that is ``ending``."""
    if cfs.exists(_path(source)) and all(job.source != source or job.id == ending for job in read_jobs(cfs)):
        cfs.remove(_path(source))


@lru_cache(maxsize=64)
def _parse(content: bytes) -> Mapping[str, Confirmation]:
    """Cached because HA asks for each guest."""
    try:
        values = json.loads(content)
        jobs = values["jobs"] if values["version"] == VERSION else {}
        return {job: Confirmation(int(recorded), int(time)) for job, (recorded, time) in jobs.items()}
    except (ValueError, TypeError, KeyError, AttributeError, OverflowError, RecursionError):
        return {}


def _path(source: str) -> str:
    return f"nodes/{source}/replicas/confirmed"
