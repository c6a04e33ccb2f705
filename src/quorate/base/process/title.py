"""Sets the process name and the arguments that ``ps``, ``killall`` and the journal show."""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Sequence
from itertools import takewhile
from pathlib import Path
from typing import Final

COMM: Final = Path("/proc/self/comm")
MAX_SHOWN: Final = 3
"""Enough for a command and its object, as in ``qm guest exec 100``."""


def set_process_name(name: str) -> None:
    """Set the process name (at most 15 bytes), so that ``killall pmxcfs`` works (pvecm 4.2).

    Best effort: if /proc is missing or not writable, the name remains ``python3``.
    """
    with contextlib.suppress(OSError):
        COMM.write_text(name)


def public_arguments(arguments: Sequence[str]) -> list[str]:
    """Return the leading arguments that cannot be secrets. Any option can be one, even abbreviated."""
    return [*takewhile(lambda word: not re.search("^-|=|://", word), arguments[:MAX_SHOWN])]


def hide_arguments(arguments: Sequence[str]) -> None:
    """Leave only the public ones of this process's ``arguments`` to other users and the journal."""
    hidden = [*arguments[len(public_arguments(arguments)) :]]
    with contextlib.suppress(OSError):
        shown = [*map(os.fsdecode, Path("/proc/self/cmdline").read_bytes().split(b"\0")[:-1])]
        if hidden and shown[-len(hidden) :] == hidden:
            set_command_line(shown[: -len(hidden)])


def set_command_line(argv: Sequence[str]) -> None:
    """Replace the arguments that ``ps`` shows, cut to the length of the current ones. Best effort."""
    with contextlib.suppress(OSError), Path("/proc/self/mem").open("r+b", buffering=0) as memory:
        fields = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()
        start, end = map(int, fields[45:47])
        text = b"\0".join(map(os.fsencode, argv))[: end - start - 1]
        os.pwrite(memory.fileno(), text.ljust(end - start, b"\0"), start)
