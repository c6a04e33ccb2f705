"""What dpkg is doing, and what it has left unfinished. Raises CommandError and OSError."""

from __future__ import annotations

import fcntl
import os
import re
import struct
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.base.settings import Settings
from quorate.node.host import Host

DATABASE: Final = "/var/lib/dpkg"
FRONTEND_LOCK: Final = f"{DATABASE}/lock-frontend"
DATABASE_LOCK: Final = f"{DATABASE}/lock"
"""The only one that is held by a dpkg whose APT was killed."""
_FLOCK: Final = struct.Struct("hhqqi4x")
_FINISHED: Final = ("installed", "not-installed", "config-files")
_SCRIPT: Final = re.compile(rf"{DATABASE}/(?:info|tmp\.ci)/[^\0]+")


def lock_holders(settings: Settings) -> list[str]:
    """Describe the processes that hold dpkg's locks, with the package script that they wait for."""
    texts = []
    for pid in dict.fromkeys(_locking_pids(settings)):
        name = "a process"
        with suppress(OSError):
            name = settings.at(f"/proc/{pid}/comm").read_text(errors="replace").strip()
        texts.append(
            " and waits for ".join([f"{name} (PID {pid}) holds dpkg's lock", *_scripts(settings, pid)])
        )
    return texts


def is_interrupted(settings: Settings) -> bool:
    """Return whether APT refuses to work until ``dpkg --configure`` has run."""
    return bool(_journal(settings)) and not any(_locking_pids(settings))


def unfinished_packages(host: Host) -> list[str]:
    """Return the packages that are only partly installed, also while dpkg works on them."""
    database = host.settings.at(DATABASE)
    if not (database / "status").exists():
        return []
    argv = ["dpkg-query", f"--admindir={database}", "--show", "--showformat=${Package} ${db:Status-Status}\n"]
    rows = (line.partition(" ") for line in host.run(argv).stdout.splitlines())
    names = {name for name, _, state in rows if state not in _FINISHED}
    for entry in () if names else _journal(host.settings)[-1:]:  # interrupted between two packages
        with suppress(FileNotFoundError):
            names.update(re.findall(r"^Package: (\S+)", entry.read_text(errors="replace"), re.MULTILINE))
    return sorted(names)


def last_change(settings: Settings) -> float:
    """Return when dpkg last recorded a package's state."""
    return max(settings.at(f"{DATABASE}/{name}").stat().st_mtime for name in ("status", "updates"))


def _journal(settings: Settings) -> list[Path]:
    return sorted(path for path in settings.at(f"{DATABASE}/updates").glob("*") if path.name.isdecimal())


def _locking_pids(settings: Settings) -> Iterator[int]:
    """Only queries the locks: taking one could make an APT fail that starts at that moment."""
    query = _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0)
    for path in (FRONTEND_LOCK, DATABASE_LOCK):
        try:
            with settings.at(path).open("rb") as lock:
                kind, *_, pid = _FLOCK.unpack(fcntl.fcntl(lock, fcntl.F_GETLK, query))
        except FileNotFoundError:
            continue
        if kind != fcntl.F_UNLCK:
            yield pid


def _scripts(settings: Settings, parent: int) -> Iterator[str]:
    for process in settings.at("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has exited
            is_child = int((process / "stat").read_bytes().rpartition(b")")[2].split()[1]) == parent
            if is_child and (script := _SCRIPT.search((process / "cmdline").read_text(errors="replace"))):
                yield f"{script[0]} (PID {process.name})"
