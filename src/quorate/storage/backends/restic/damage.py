"""Tells damaged data from other failures, by the messages of restic 0.14 to 0.18. Pure."""

from __future__ import annotations

import re
from collections import Counter
from typing import Final

_CORRUPT: Final = re.compile(
    r"(: ciphertext verification failed|: invalid data returned|: wrong data returned, hash is \w+"
    r"|[0-9a-f]{8}>? (returned invalid hash|not found in (repository|index))|[Uu]nknown blob [0-9a-f]+)$",
    re.MULTILINE,
)
"""Only at the end of a line: before that, a message may have the name of a guest's file."""
_MISSING_OR_SHORT_PACK: Final = re.compile(
    r"^Load\(<data/(\w+)>[^)]*\) (failed|returned error).*"
    r"(?:no such file|does not exist|too short|: (?:unexpected )?EOF|\(416\)|range is not satisfiable)",
    re.MULTILINE,
)
_NOT_LOADED: Final = re.compile(r"(could not|failed to) load snapshot")
_ATTEMPTS: Final = 3
"""A broken connection also cuts a pack short, but not each time. A query gives up after as many."""


def skips_corrupt_snapshot(messages: str) -> bool:
    """Return whether a listing that succeeded has left out a snapshot whose file is corrupt."""
    return any(_CORRUPT.search(line) and "retrying" not in line for line in messages.splitlines())


def omits_snapshots(messages: str) -> bool:
    """Return whether a listing that succeeded is incomplete for another reason than a corrupt file."""
    return any(_NOT_LOADED.search(line) and not _CORRUPT.search(line) for line in messages.splitlines())


def shows_damage(messages: str) -> bool:
    """Return whether a restic that failed has met corrupt, missing or truncated data."""
    loads = Counter(_MISSING_OR_SHORT_PACK.findall(messages))
    return _CORRUPT.search(messages) is not None or any(
        outcome == "failed" or count >= _ATTEMPTS for (_, outcome), count in loads.items()
    )
