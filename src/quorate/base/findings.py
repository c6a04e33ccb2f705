"""Results of checks, which are returned instead of raised, so that users see all faults at once.

Only the type and small helpers; each validator lives with what it checks.
"""

from __future__ import annotations

from collections.abc import Iterable
from enum import Enum

from quorate.base.dataclass import dataclass


class Severity(Enum):
    ERROR = "error"
    WARNING = "warning"


@dataclass(frozen=True, slots=True)
class Report:
    """One finding: a stable ``code`` for programs, a complete sentence in ``text`` for people."""

    code: str
    severity: Severity
    text: str


def error(code: str, text: str) -> Report:
    return Report(code, Severity.ERROR, text)


def warning(code: str, text: str) -> Report:
    return Report(code, Severity.WARNING, text)


def errors(reports: Iterable[Report]) -> list[str]:
    """The texts of the errors, in order."""
    return [report.text for report in reports if report.severity is Severity.ERROR]


def warnings(reports: Iterable[Report]) -> list[str]:
    """The texts of the warnings, in order."""
    return [report.text for report in reports if report.severity is Severity.WARNING]


def numbered(reports: Iterable[Report]) -> dict[str, str]:
    """Return the texts under the API's keys: ``warning0``, ``warning1`` ..., ``error0`` ..."""
    listed = list(reports)
    found = {f"warning{n}": text for n, text in enumerate(warnings(listed))}
    found.update({f"error{n}": text for n, text in enumerate(errors(listed))})
    return found
