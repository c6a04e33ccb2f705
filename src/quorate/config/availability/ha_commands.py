"""Reads and edits ``crm_commands``, the queue of commands for the HA master: one command per line."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from quorate.config.lines import is_comment, split_lines, split_mark

_CANCELLED_KINDS: Final = {"stop": ("stop",), "all": ("stop", "migrate", "relocate")}


def command_lines(text: str) -> list[str]:
    """Return the queued commands, with single spaces between their words. The master validates them."""
    lines = (" ".join(line.split()) for line in split_lines(split_mark(text)[1]))
    return [line for line in lines if line and not is_comment(line)]


def append_command(text: str, line: str) -> str:
    """Return the queue with one more command. Raises ValueError unless ``line`` is exactly one."""
    if command_lines(line) != [line]:
        raise ValueError(f"{line!r} is not a single command")
    return _to_text([*command_lines(text), line])


def remove_commands(text: str, lines: Sequence[str]) -> str:
    """Return the queue without these commands at its front. An equal command further back stays."""
    queued = command_lines(text)
    count = 0
    for line in command_lines("\n".join(lines)):
        if count < len(queued) and queued[count] == line:
            count += 1
    return _to_text(queued[count:])


def cancel_line(sid: str, *, moves: bool) -> str:
    """Return the command that voids a resource's earlier stops, and with ``moves`` its moves too.

    Clients only append to the queue, because the master identifies the lines it has applied by position.
    """
    return f"cancel {sid} {'all' if moves else 'stop'}"


def subject(line: str) -> str | None:
    """Return the SID that a command concerns, if any."""
    words = line.split()
    return words[1] if len(words) > 1 and words[0] in (*_CANCELLED_KINDS["all"], "cancel") else None


def cancelled_kinds(line: str) -> tuple[str, ...]:
    """Return the kinds of commands that a line cancels."""
    match line.split():
        case ["cancel", _, scope]:
            return _CANCELLED_KINDS.get(scope, ())
    return ()


def cancelled_positions(lines: Sequence[str]) -> set[int]:
    """Return the indexes of the commands that a later line cancels."""
    void: set[tuple[str, str]] = set()
    positions = set()
    for index, line in reversed(list(enumerate(lines))):
        if (sid := subject(line)) is not None:
            void.update((kind, sid) for kind in cancelled_kinds(line))
            if (line.split()[0], sid) in void:
                positions.add(index)
    return positions


def pending_commands(lines: Sequence[str], applied: Sequence[str]) -> list[str]:
    """Return the commands that the master has yet to carry out. ``applied`` is from its status."""
    first = len(applied) if list(lines[: len(applied)]) == list(applied) else 0
    cancelled = cancelled_positions(lines)
    return [
        line
        for index, line in enumerate(lines)
        if index >= first and index not in cancelled and not cancelled_kinds(line)
    ]


def _to_text(lines: Sequence[str]) -> str:
    return "".join(f"{line}\n" for line in lines)
