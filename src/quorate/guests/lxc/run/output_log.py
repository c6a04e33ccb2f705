"""A container's log on its node: its starts, how init exited, and the console output of an application.

LXC appends the output and rotates the file; the script ``pve-container`` appends the exit status.
"""

from __future__ import annotations

import re
import time
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.base.settings import Settings

DIRECTORY: Final = "/var/log/pve/lxc"
MAX_BYTES: Final = 1 << 20
"""Of the file, and of its one predecessor. LXC needs a power of two."""

_ESCAPE_SEQUENCE: Final = re.compile(r"\x1b\[[0-?]*[ -/]*[@-~]")
_CONTROL: Final = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f]")


def record_start(settings: Settings, vmid: int) -> Path:
    """Append a line for this boot, and return the file. Raises OSError."""
    previous, current = _files(settings, vmid)
    current.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    if current.exists() and current.stat().st_size >= MAX_BYTES:
        current.replace(previous)
    current.touch(0o600)
    with current.open("a") as file:
        file.write(f"--- {time.strftime('%F %T')} starting\n")
    return current


def read_lines(settings: Settings, vmid: int, count: int) -> list[str]:
    """Return the last lines, without the control characters that would act on the reader's terminal."""
    content = b""
    for path in _files(settings, vmid):
        with suppress(FileNotFoundError), path.open("rb") as file:
            file.seek(max(0, path.stat().st_size - MAX_BYTES))
            content += file.read(MAX_BYTES)
    lines = (line.decode(errors="replace") for line in content.splitlines()[-count:])
    return [_CONTROL.sub("", _ESCAPE_SEQUENCE.sub("", line)) for line in lines]


def discard(settings: Settings, vmid: int) -> None:
    """Delete the log, so that the next owner of the VMID cannot read it. Raises OSError."""
    for path in _files(settings, vmid):
        path.unlink(missing_ok=True)


def discard_others(settings: Settings, vmids: Collection[int]) -> None:
    """Delete the logs of all containers but these. Raises OSError."""
    for path in settings.at(DIRECTORY).glob("*.log"):
        if path.stem.isdecimal() and int(path.stem) not in vmids:
            discard(settings, int(path.stem))


def _files(settings: Settings, vmid: int) -> tuple[Path, Path]:
    return settings.at(f"{DIRECTORY}/{vmid}.log.1"), settings.at(f"{DIRECTORY}/{vmid}.log")
