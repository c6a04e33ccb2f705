"""Reads the system log with journalctl, with limits on size and time."""

from __future__ import annotations

import json
import subprocess
import threading
import time
from collections import deque
from collections.abc import Iterable, Iterator, Mapping, Sequence
from itertools import islice, takewhile
from typing import Any, Final, Self

from quorate.base.errors import QuorateError
from quorate.base.process.commands import CommandError, start
from quorate.node.services import unit_of

MAX_ENTRIES: Final = 5000
"""Maximum number of entries per response."""
COUNT_AHEAD: Final = 10_000
"""Maximum number of lines counted beyond those returned; counting them takes tens of milliseconds."""
MAX_MESSAGE: Final = 8192
"""Maximum length of a message in characters; a core dump's entry has megabytes."""
READ_SECONDS: Final = 20.0
"""The response is truncated after this time: reading a large journal from a slow disk can take longer."""

_COMMAND: Final = ("journalctl", "--no-pager", "--quiet")


class JournalError(QuorateError):
    """journalctl is missing or failed; the message includes its error output."""


def range_arguments(
    *,
    since: int | str | None = None,
    until: int | str | None = None,
    service: str | None = None,
    priority: int | None = None,
) -> list[str]:
    """Return journalctl's filter arguments. Times are epoch seconds, or strings in its date format."""
    arguments = []
    for name, value in (("since", since), ("until", until)):
        if value is not None:
            arguments.append(f"--{name}={'@' if isinstance(value, int) else ''}{value}")
    if service is not None:
        arguments.append(f"--unit={unit_of(service) if '.' not in service else service}")
    if priority is not None:
        arguments.append(f"--priority={priority}")
    return arguments


def lines(arguments: Sequence[str], start: int | None, limit: int) -> tuple[int, list[dict[str, object]]]:
    """Return the line count and ``limit`` short-format lines: after the first ``start``, or else the last.

    Lines are numbered from 1. Counting a large journal takes many seconds, so at most `COUNT_AHEAD` lines are
    counted beyond those returned. With ``start``, line numbers are exact, and the count is a lower bound once
    it hits that limit. Without ``start``, numbering begins at the first line counted.
    """
    command = [*_COMMAND, "--output=short"]
    if start is None:
        command.append(f"--lines={limit + COUNT_AHEAD}")
    with _Reader([*command, *arguments]) as stream:
        texts = (line.decode("utf-8", "replace") for line in stream)
        if start is None:
            return tail(texts, limit)
        total, found = window(texts, start, limit)
        stream.enough = total >= start + len(found) + COUNT_AHEAD
        return total, found


def window(texts: Iterable[str], start: int, limit: int) -> tuple[int, list[dict[str, object]]]:
    """Return the line count and ``limit`` lines after the first ``start``.

    Reads at most `COUNT_AHEAD` further lines.
    """
    iterator = iter(texts)
    skipped = sum(1 for _ in islice(iterator, start))
    found = [_numbered(number, text) for number, text in enumerate(islice(iterator, limit), start + 1)]
    return skipped + len(found) + sum(1 for _ in islice(iterator, COUNT_AHEAD)), found


def tail(texts: Iterable[str], limit: int) -> tuple[int, list[dict[str, object]]]:
    """Read all lines; return their count and the last ``limit`` of them."""
    total = 0
    last: deque[str] = deque(maxlen=limit)
    for text in texts:
        total += 1
        last.append(text)
    return total, [_numbered(number, text) for number, text in enumerate(last, total - len(last) + 1)]


def _numbered(number: int, text: str) -> dict[str, object]:
    return {"n": number, "t": text.rstrip("\n")[:MAX_MESSAGE]}


def entries(
    arguments: Sequence[str], *, last: int | None = None, after: str | None = None, limit: int = MAX_ENTRIES
) -> list[dict[str, object]]:
    """Return entries, oldest first: the ``last`` ones, or those after the cursor ``after``."""
    options = [*arguments, "--output=json"]
    if after is not None:
        options.append(f"--after-cursor={after}")
    if last is not None:
        options.append(f"--lines={min(last, limit)}")
    with _Reader([*_COMMAND, *options]) as stream:
        found = list(islice((entry for line in stream if (entry := parse_entry(line)) is not None), limit))
        stream.enough = len(found) == limit
        return found


def entries_before(
    arguments: Sequence[str], cursor: str, *, last: int, after: str | None = None, since: int | None = None
) -> list[dict[str, object]]:
    """Return the ``last`` entries before ``cursor``, oldest first.

    Only entries after the cursor ``after`` and not older than ``since`` are included. journalctl takes only
    one starting point, so these bounds are applied here.
    """

    def in_range(entry: Mapping[str, Any]) -> bool:
        return bool(entry["cursor"] != after and entry["time"] >= (since or 0))

    with _Reader([*_COMMAND, *arguments, "--output=json", "--reverse", f"--after-cursor={cursor}"]) as stream:
        parsed = (entry for line in stream if (entry := parse_entry(line)) is not None)
        found = list(islice(takewhile(in_range, parsed), min(last, MAX_ENTRIES)))
        stream.enough = True
    return found[::-1]


def as_lines(found: Iterable[Mapping[str, Any]], node: str) -> list[str]:
    """Render entries in the journal's short format, enclosed by the first and the last entry's cursors."""
    texts: list[str] = []
    cursors: list[str] = []
    for entry in found:
        when = time.strftime("%b %d %H:%M:%S", time.localtime(entry["time"]))
        process = f"[{entry['pid']}]" if "pid" in entry else ""
        head = f"{when} {node} {entry.get('identifier', 'unknown')}{process}: "
        first, *more = str(entry["message"]).split("\n")
        texts += [head + first, *(" " * len(head) + line for line in more)]
        cursors.append(str(entry["cursor"]))
    return [cursors[0], *texts, cursors[-1]] if cursors else []


def parse_entry(line: bytes) -> dict[str, object] | None:
    """Parse one line of journalctl's JSON output; return None if it is not a valid entry."""
    try:
        found: Mapping[str, Any] = json.loads(line)
        moment = int(found["__REALTIME_TIMESTAMP"])
        cursor = str(found["__CURSOR"])
    except (ValueError, KeyError, TypeError):
        return None
    entry: dict[str, object] = {"cursor": cursor, "time": moment // 1_000_000, "usec": moment % 1_000_000}
    priority = _text(found.get("PRIORITY"))
    entry["priority"] = int(priority) if priority in tuple("01234567") else 6
    for key, names in _FIELDS.items():
        value = next((text for name in names if (text := _text(found.get(name)))), "")
        if value:
            entry[key] = value
    entry.setdefault("message", "")
    return entry


_FIELDS: Final = {
    "message": ("MESSAGE",),
    "unit": ("_SYSTEMD_UNIT", "UNIT"),
    "identifier": ("SYSLOG_IDENTIFIER", "_COMM"),
    "pid": ("_PID", "SYSLOG_PID"),
}


def _text(value: object) -> str:
    """Decode a journal field: a string, a byte array for binary data, or an array for a repeated field."""
    if isinstance(value, list):
        if value and all(isinstance(byte, int) and 0 <= byte < 256 for byte in value):
            return bytes(value[:MAX_MESSAGE]).decode("utf-8", "replace")
        return _text(value[0]) if value else ""
    return value[:MAX_MESSAGE] if isinstance(value, str) else ""


class _Reader:
    """Streams journalctl's output. Kills the process when the caller stops early or after READ_SECONDS."""

    def __init__(self, argv: Sequence[str]) -> None:
        self._argv = argv
        self.enough = False
        """Set by a caller that stops reading before the end."""

    def __enter__(self) -> Self:
        try:
            self._process = start(self._argv, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        except CommandError as err:
            raise JournalError(f"unable to read the journal: {self._argv[0]}: {err.reason}") from err
        self._timer = threading.Timer(READ_SECONDS, self._process.kill)
        self._timer.start()
        return self

    def __iter__(self) -> Iterator[bytes]:
        assert self._process.stdout is not None
        return iter(self._process.stdout)

    def __exit__(self, kind: object, error: object, trace: object) -> None:
        assert self._process.stdout is not None
        assert self._process.stderr is not None
        cut = bool(self._process.stdout.read(1)) if self.enough else False
        if cut or error is not None:
            self._process.kill()
        said = self._process.stderr.read(MAX_MESSAGE).decode("utf-8", "replace").strip()
        status = self._process.wait()
        self._timer.cancel()
        self._process.stdout.close()
        self._process.stderr.close()
        if status > 0 and error is None:
            raise JournalError(f"unable to read the journal: {said or f'exit code {status}'}")
