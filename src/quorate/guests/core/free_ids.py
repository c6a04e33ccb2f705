"""Free numbers for new guests, each kept for who asked (pvecm 6.6).

A reservation is a lock of the cluster file system, ``priv/lock/vmid-NUMBER``: only one program of the cluster
can make it, and it expires by itself. It ends early once the guest is there.
"""

from __future__ import annotations

import errno
import os
import re
from contextlib import suppress
from typing import Final

from quorate.base.clock import Clock
from quorate.cfs.client import Cfs

RESERVED_SECONDS: Final = 120
"""After which the file system gives a lock to others."""
MAX_RESERVED: Final = 5000
"""At a time; more are not worth the cluster's memory."""
CLEANED: Final = 10
"""Reservations that each call looks at, the lowest first: more than it makes."""

_PREFIX: Final = "vmid-"
_NAME: Final = re.compile(rf"{_PREFIX}([1-9][0-9]{{2,8}})")


def free_id(cfs: Cfs, lower: int, upper: int) -> int | None:
    """The lowest number from ``lower`` to before ``upper`` that no guest has; None: there is none."""
    used = cfs.guests()
    return next((number for number in range(lower, upper) if number not in used), None)


def reserve_id(cfs: Cfs, lower: int, upper: int, clock: Clock | None = None) -> int | None:
    """As `free_id`, and nobody else gets the number for two minutes.

    Without quorum nothing can be reserved, and no guest be made. Raises CfsError.
    """
    locks = cfs.root / "priv" / "lock"
    used = cfs.guests()
    try:
        locks.mkdir(mode=0o700, parents=True, exist_ok=True)
        reserved = _reserved(cfs)
    except OSError:
        return free_id(cfs, lower, upper)
    now = (clock or Clock()).now()
    for number in sorted(reserved)[:CLEANED]:
        if _is_over(cfs, number, now, is_used=number in used):
            reserved.discard(number)
    if len(reserved) >= MAX_RESERVED:
        return free_id(cfs, lower, upper)
    for number in range(lower, upper):
        if number in used or number in reserved:
            continue
        try:
            (locks / f"{_PREFIX}{number}").mkdir(mode=0o700)
        except FileExistsError:
            continue
        except OSError as err:
            if err.errno in (errno.EACCES, errno.EROFS, errno.EPERM):
                return number
            raise
        # A guest that another node made before our lock was taken is known here by now
        used = cfs.guests()
        if number not in used:
            return number
    return None


def _reserved(cfs: Cfs) -> set[int]:
    names = os.listdir(cfs.root / "priv" / "lock")  # noqa: PTH208 - names are all that is needed
    return {int(match[1]) for name in names if (match := _NAME.fullmatch(name))}


def _is_over(cfs: Cfs, number: int, now: float, *, is_used: bool) -> bool:
    """Whether a reservation has ended; then it is gone."""
    path = cfs.root / "priv" / "lock" / f"{_PREFIX}{number}"
    with suppress(OSError):
        if is_used:
            path.rmdir()
        elif abs(now - path.stat().st_mtime) > RESERVED_SECONDS:
            os.utime(path, (0, 0))  # asks the file system to drop the lock if it has expired
    return not path.exists()
