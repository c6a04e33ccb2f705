"""The result of the last delivery from this node to each target."""

from __future__ import annotations

import syslog
import time
from typing import Final, NamedTuple
from urllib.parse import quote

from quorate.base.records import Record
from quorate.base.settings import Settings

DIRECTORY: Final = "/var/lib/pve-manager/notifications"
VERSION: Final = 1


class Result(NamedTuple):
    time: int
    error: str | None


def read_result(settings: Settings, target: str) -> Result | None:
    """Return None if this node has never used the target."""
    return _record(settings, target).read_if_valid(lambda values: Result(values["time"], values["error"]))


def record_result(settings: Settings, target: str, error: str | None) -> None:
    """Save a result. A full disk is logged, and does not fail the delivery."""
    try:
        _record(settings, target).write({"time": int(time.time()), "error": error})
    except OSError as err:
        syslog.syslog(syslog.LOG_ERR, f"unable to record the delivery to '{target}': {err}")


def _record(settings: Settings, target: str) -> Record:
    path = settings.at(DIRECTORY) / f"{quote(target, safe='')}.json"
    return Record(path, version=VERSION, durable=False)
