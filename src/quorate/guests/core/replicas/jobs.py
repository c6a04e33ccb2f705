"""Reads and changes the jobs in replication.cfg. Everything raises CfsError."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from functools import lru_cache

from quorate.cfs.client import Cfs, file_lock_id
from quorate.config.lines import decode, encode
from quorate.config.replication import FILE, Job, load_jobs
from quorate.config.sections import SectionFile
from quorate.node.host import Host


def read_jobs(cfs: Cfs) -> list[Job]:
    return list(_parsed(_read_text(cfs)))


def read_file(cfs: Cfs) -> SectionFile:
    return SectionFile(_read_text(cfs))


def jobs_of(cfs: Cfs, vmid: int) -> list[Job]:
    return [job for job in read_jobs(cfs) if job.guest == vmid]


def find_job(cfs: Cfs, job_id: str) -> Job | None:
    return next((job for job in read_jobs(cfs) if job.id == job_id), None)


def job_to(host: Host, vmid: int, node: str) -> Job | None:
    """Return the job that replicates a guest to ``node``, if there is one."""
    return next((job for job in jobs_of(host.cfs, vmid) if job.target == node), None)


def local_jobs(host: Host) -> list[Job]:
    """Return the jobs of this node's guests."""
    jobs = read_jobs(host.cfs)
    guests = host.cfs.guests() if jobs else {}
    return [job for job in jobs if job.guest in guests and guests[job.guest].node == host.node]


@contextmanager
def editing(host: Host) -> Iterator[SectionFile]:
    """Yield the file under its cluster lock, and write it if the block changed it."""
    with host.cfs.lock(file_lock_id(FILE), waiting=host.out.error):
        before = _read_text(host.cfs)
        file = SectionFile(before)
        yield file
        if file.to_text() != before:
            host.cfs.write(FILE, encode(file.to_text()))


@lru_cache(maxsize=1)
def _parsed(text: str) -> tuple[Job, ...]:
    """Cached because HA asks for each guest, and the scheduler every few seconds."""
    return tuple(load_jobs(text))


def _read_text(cfs: Cfs) -> str:
    try:
        return decode(cfs.read(FILE), errors="surrogateescape")
    except FileNotFoundError:
        return ""
