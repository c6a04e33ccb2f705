"""Repairs two states that open-iscsi never leaves by itself: a stale lock, and a stuck session."""

from __future__ import annotations

import os
import re
import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.base.lock import LockTimeoutError, file_lock
from quorate.base.settings import Settings
from quorate.storage.names import StorageError
from quorate.storage.tools import run_tool

STALE_AFTER: Final = 30.0
"""Seconds; open-iscsi itself waits no longer for its lock."""
LOG_SECONDS: Final = 15
MIN_FAILURES: Final = 3
"""Within `LOG_SECONDS`. A stuck iscsid logs one every two seconds."""
RESTART_INTERVAL: Final = 60.0
"""Minimum seconds between restarts of iscsid, which concern all sessions of the node."""

_LOCK: Final = Path("/run/lock/iscsi/lock.write")
_PROC: Final = Path("/proc")


def remove_stale_lock() -> None:
    """Delete the lock of open-iscsi's records if its holder is gone.

    The lock is a hard link, so it outlives an iscsiadm that a timeout or a stopped task has killed.
    """
    with suppress(OSError, LockTimeoutError):  # iscsiadm reports a lock that stays
        if not _LOCK.exists():
            return
        with file_lock(_LOCK.with_name("quorate-cleanup"), 0):
            taken = _LOCK.stat().st_ctime
            age = time.time() - taken
            # A process that is clearly younger than the lock only waits for it
            is_stale = age > STALE_AFTER and all(other < age - 1 for other in _iscsiadm_ages())
            if is_stale and _LOCK.stat().st_ctime == taken:
                _LOCK.unlink()


def broken_sessions(settings: Settings, target: str) -> list[str]:
    """Return the IDs of a target's sessions that are not logged in."""
    ids = []
    for session in settings.at("/sys/class/iscsi_session").glob("session*"):
        with suppress(OSError):  # being created or removed
            name, state = ((session / key).read_text().strip() for key in ("targetname", "state"))
            if name == target and state != "LOGGED_IN":
                ids.append(session.name.removeprefix("session"))
    return ids


def restart_stuck_daemon(settings: Settings, target: str) -> None:
    """Restart iscsid if it cannot reconnect a session of this target. Devices stay; failures are logged.

    If a booting server closes the connection during a login, Debian 12's iscsid fails with ENOTCONN
    forever. Only its log distinguishes that from a server that is down.
    """
    if not (broken := broken_sessions(settings, target)):
        return
    what, stamp = "unable to recover iscsid", settings.at("/run/quorate-iscsi/.restarted")
    try:
        log = run_tool(["journalctl", "--unit=iscsid", "--output=cat", f"--since=-{LOG_SECONDS}s"], what)
        failures = re.findall(r"can't bind conn \S+ to session (\d+), retcode -107\b", log.stdout)
        if max(map(failures.count, broken)) < MIN_FAILURES:
            return
        with suppress(LockTimeoutError), file_lock(stamp.with_suffix(".lock"), 0):
            if stamp.exists() and abs(time.time() - stamp.stat().st_mtime) < RESTART_INTERVAL:
                return
            stamp.touch()
            print(f"restarting iscsid, which is stuck reconnecting to target '{target}'", file=sys.stderr)
            run_tool(["systemctl", "try-restart", "iscsid.service"], what)
    except (StorageError, OSError) as err:  # other paths may still work
        print(err, file=sys.stderr)


def _iscsiadm_ages() -> Iterator[float]:
    uptime = float((_PROC / "uptime").read_text().split()[0])
    for process in _PROC.glob("[0-9]*"):
        with suppress(FileNotFoundError, ProcessLookupError):
            name, _, fields = (process / "stat").read_bytes().rpartition(b") ")
            if name.endswith(b"(iscsiadm") and not fields.startswith(b"Z"):
                yield uptime - int(fields.split()[19]) / os.sysconf("SC_CLK_TCK")
