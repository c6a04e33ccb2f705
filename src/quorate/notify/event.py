"""The event that a notification reports."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from enum import StrEnum
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.errors import QuorateError

EVENT_TYPES: Final = (
    "fencing",
    "health",
    "package-updates",
    "quorum",
    "replication",
    "storage",
    "system-mail",
    "vzdump",
)
"""Values of the field ``type``."""
FIELDS: Final = ("type", "hostname", "job-id")


class Severity(StrEnum):
    INFO = "info"
    NOTICE = "notice"
    WARNING = "warning"
    ERROR = "error"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class Event:
    """``text`` is plain text, shown in a fixed-width font. ``time`` is in seconds since the epoch.

    ``fields`` is what matchers select by: ``type``, ``hostname`` and, for jobs, ``job-id``.
    """

    title: str
    text: str
    severity: Severity
    fields: Mapping[str, str] = field(default_factory=dict)
    time: float = field(kw_only=True)


class DeliveryError(QuorateError):
    """A target did not accept a notification. The text gives the reason."""
