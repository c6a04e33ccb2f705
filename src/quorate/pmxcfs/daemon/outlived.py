"""The record of the nodes that left the group before this daemon, kept across its restarts (decision 92).

It is stored below ``/run``: after a power failure this node's copy may be older than it was.
"""

from __future__ import annotations

import logging
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.base.durable import write_file

FILE_NAME: Final = "outlived-nodes"


def read_outlived(run_dir: Path) -> frozenset[int]:
    """Return the recorded node IDs; none if the file is missing or damaged."""
    try:
        return frozenset(map(int, (run_dir / FILE_NAME).read_bytes().split()))
    except (OSError, ValueError):
        return frozenset()


def write_outlived(run_dir: Path, nodes: frozenset[int], log: logging.Logger) -> None:
    """Replace the record. It is removed first, so that a failure never leaves an outdated one."""
    path = run_dir / FILE_NAME
    try:
        with suppress(FileNotFoundError):
            path.unlink()
        if nodes:
            write_file(path, " ".join(map(str, sorted(nodes))).encode(), mode=0o600, durable=False)
    except OSError as error:
        log.warning("cannot write %s: %s", path, error.strerror)
