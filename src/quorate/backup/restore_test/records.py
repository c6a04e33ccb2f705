"""The cluster's records of restore tests, and the node's screenshots. Raises CfsError."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from quorate.base.json_text import parse_json
from quorate.base.settings import Settings
from quorate.cfs.client import Cfs
from quorate.cfs.guest_records.backup_status import records_lock
from quorate.config.backup.restore_test import (
    IN_PROGRESS,
    VERSION,
    RestoreResult,
    parse_result,
    result_path,
    with_result,
)
from quorate.config.backup.status import DIRECTORY

LOCK: Final = "/run/lock/pve-restore-test.lock"
"""Held by the node's one running test."""


class InProgress(NamedTuple):
    """Exists from before the temporary guest does until after it is gone."""

    temporary: int
    vmid: int
    """The guest whose record gets the result; 0: none."""
    archive: str
    backup_time: int


def read_result(cfs: Cfs, vmid: int, target: str | None = None) -> RestoreResult | None:
    try:
        return parse_result(cfs.read(result_path(vmid)), target)
    except FileNotFoundError:
        return None


def write_result(cfs: Cfs, vmid: int, result: RestoreResult) -> None:
    if vmid in cfs.guests_fresh():  # the next guest with this VMID must not inherit it
        cfs.make_directory(DIRECTORY)
        with records_lock(cfs, vmid):
            path = result_path(vmid)
            cfs.write(path, with_result(cfs.read(path) if cfs.exists(path) else b"", result))


def read_in_progress(cfs: Cfs, node: str) -> InProgress | None:
    with suppress(ValueError, LookupError, TypeError):
        values = parse_json(cfs.read_fresh(_progress_path(node)) or b"")
        if values["version"] == VERSION:
            return InProgress(
                int(values["temporary"]), int(values["vmid"]), values["archive"], int(values["backup_time"])
            )
    return None


def write_in_progress(cfs: Cfs, node: str, test: InProgress | None) -> None:
    if test is None:
        cfs.remove(_progress_path(node))
    else:
        cfs.write(_progress_path(node), json.dumps({"version": VERSION, **test._asdict()}).encode() + b"\n")


def screenshot_path(settings: Settings, vmid: int) -> Path:
    return settings.at(f"/var/lib/pve-manager/restore-tests/{vmid}.png")


def _progress_path(node: str) -> str:
    return f"nodes/{node}/{IN_PROGRESS}"
