"""Runs ``lvs``, ``vgs`` and ``pvs``, and parses their JSON reports."""

from __future__ import annotations

import json
import re
from collections.abc import Sequence
from typing import Final

from quorate.storage.names import StorageError
from quorate.storage.tools import TIMEOUT, run_tool

SKIP_SUSPENDED: Final = "devices/ignore_suspended_devices=1"
"""Reading a suspended device blocks."""
_ERRORS_ON_STDERR: Final = "log/report_command_log=0"
"""Debian 13 would put them into the JSON. On Debian 12, that makes a report with a warning invalid."""
_JSON_LINE: Final = re.compile(r'^\s*[][{},"].*', re.MULTILINE)
"""LVM prints notices, such as advice to prune its archive, as plain lines in the middle of the report."""


def report_options(config: str = "") -> tuple[str, ...]:
    """Return the options that request a report in bytes. ``config``: further settings of lvm.conf."""
    settings = f"{_ERRORS_ON_STDERR} {config}".strip()
    return ("--reportformat", "json", "--units", "b", "--nosuffix", "--config", settings)


def parse_report(text: str, kind: str | None = None) -> list[dict[str, str]]:
    """Return all rows, or those of one kind such as ``vg``. Raises ValueError."""
    try:
        parts = json.loads("".join(_JSON_LINE.findall(text)))["report"]
        tables = [table for part in parts for table in ([part[kind]] if kind else part.values())]
        return [{**row} for table in tables for row in table]
    except (ValueError, KeyError, TypeError, AttributeError, RecursionError) as err:
        raise ValueError(f"invalid LVM report ({err}): {text[:60]!r}") from None


def read_report(
    tool: str,
    fields: str,
    arguments: Sequence[str],
    what: str,
    *,
    config: str = "",
    timeout: float = TIMEOUT,
) -> list[dict[str, str]]:
    """Return the rows, with sizes in bytes. ``config``: further settings of lvm.conf.

    Raises StorageError; if LVM failed, a ToolError with its messages in ``stderr``.
    """
    argv = [tool, *report_options(config), "--options", fields, *arguments]
    text = run_tool(argv, what, timeout=timeout).stdout
    try:
        return parse_report(text)
    except ValueError as err:
        raise StorageError(f"{what}: {err}") from None
