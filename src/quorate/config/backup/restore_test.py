"""``backup-status/VMID.restore-test``: the result of a guest's last restore test. Pure."""

from __future__ import annotations

import json
from dataclasses import asdict
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.config.backup.status import DIRECTORY

VERSION: Final = 1
IN_PROGRESS: Final = "restore-test.json"
"""In a node's directory: the test that it runs, or still has to clean up after."""
DEFAULT_TIMEOUT: Final = 600
"""Seconds for a guest to boot. Some wait five minutes for the network that the test denies them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreResult:
    time: int = 0
    archive: str = ""
    """The tested backup's volume ID or path."""
    backup_time: int = 0
    node: str = ""
    """Where it ran, and where its screenshot is."""
    seconds: int = 0
    """For the restore and the boot together."""
    evidence: str = ""
    """What showed that the guest had booted; empty after a failure."""
    error: str = ""
    has_screenshot: bool = False

    @property
    def has_passed(self) -> bool:
        return bool(self.evidence) and not self.error

    def to_bytes(self) -> bytes:
        return json.dumps({"version": VERSION, **asdict(self)}).encode() + b"\n"


def result_path(vmid: int) -> str:
    return f"{DIRECTORY}/{vmid}.restore-test"


def parse_result(content: bytes) -> RestoreResult | None:
    """Return None for a damaged file, or one of another version."""
    try:
        data = json.loads(content)
    except (ValueError, RecursionError):
        return None
    if not isinstance(data, dict) or data.get("version") != VERSION:
        return None
    defaults = asdict(RestoreResult()).items()
    return RestoreResult(**{key: data[key] for key, value in defaults if type(data.get(key)) is type(value)})
