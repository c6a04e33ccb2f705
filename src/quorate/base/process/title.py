"""Sets the process name that ``ps``, ``killall`` and the journal show."""

from __future__ import annotations

import contextlib
from pathlib import Path
from typing import Final

COMM: Final = Path("/proc/self/comm")


def set_process_name(name: str) -> None:
    """Set the process name (at most 15 bytes), so that ``killall pmxcfs`` works (pvecm 4.2).

    Best effort: if /proc is missing or not writable, the name remains ``python3``.
    """
    with contextlib.suppress(OSError):
        COMM.write_text(name)
