"""Sets the process name that ``ps``, ``killall`` and the journal show."""

from __future__ import annotations

import contextlib
import os
from collections.abc import Sequence
from pathlib import Path
from typing import Final

COMM: Final = Path("/proc/self/comm")


def set_process_name(name: str) -> None:
    """Set the process name (at most 15 bytes), so that ``killall pmxcfs`` works (pvecm 4.2).

    Best effort: if /proc is missing or not writable, the name remains ``python3``.
    """
    with contextlib.suppress(OSError):
        COMM.write_text(name)


def set_command_line(argv: Sequence[str]) -> None:
    """Replace the arguments that ``ps`` shows, cut to the length of the current ones. Best effort."""
    with contextlib.suppress(OSError), Path("/proc/self/mem").open("r+b", buffering=0) as memory:
        fields = Path("/proc/self/stat").read_bytes().rpartition(b")")[2].split()
        start, end = map(int, fields[45:47])
        text = b"\0".join(map(os.fsencode, argv))[: end - start - 1]
        os.pwrite(memory.fileno(), text.ljust(end - start, b"\0"), start)
