"""Reads and writes a `config.backup.job_record`. Write it with the node's backup lock. Raises CfsError."""

from __future__ import annotations

from contextlib import suppress

from quorate.cfs.client import Cfs
from quorate.config.backup.job_record import JobRecord
from quorate.config.backup.status import DIRECTORY
from quorate.config.maintenance.fields import dump_object, from_values, parse_object


def read_record(cfs: Cfs, subject: int | str) -> JobRecord:
    """A damaged record counts as empty, so every job may claim its backups."""
    with suppress(FileNotFoundError, ValueError):
        record = from_values(JobRecord, parse_object(cfs.read(_path(subject))))
        lists = record.backups.values()
        if all(isinstance(own, list) and all(isinstance(each, str) for each in own) for own in lists):
            return record
    return JobRecord()


def write_record(cfs: Cfs, subject: int | str, record: JobRecord) -> None:
    cfs.make_directory(DIRECTORY)
    cfs.write(_path(subject), dump_object(record))


def _path(subject: int | str) -> str:
    return f"{DIRECTORY}/{subject}.jobs"
