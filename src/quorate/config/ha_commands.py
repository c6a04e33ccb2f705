"""Reads and edits ``crm_commands``, the queue of commands for the HA master: one command per line."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.config.lines import is_comment, split_lines, split_mark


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


def _to_text(lines: Sequence[str]) -> str:
    return "".join(f"{line}\n" for line in lines)
