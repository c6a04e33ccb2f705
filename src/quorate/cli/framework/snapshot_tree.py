"""The output of ``qm listsnapshot`` and ``pct listsnapshot``."""

from __future__ import annotations

import sys
import time
from collections.abc import Mapping, Sequence
from typing import Any

from quorate.guests.core.config.api_view import CURRENT


def print_snapshot_tree(rows: Sequence[Mapping[str, Any]]) -> None:
    """Print the API's list of snapshots, each below its parent."""
    names = {row["name"] for row in rows}

    def show(parent: str | None, depth: int) -> None:
        for row in sorted(rows, key=lambda row: row.get("snaptime", sys.maxsize)):
            if (row["parent"] if row.get("parent") in names else None) != parent:
                continue
            taken = row.get("snaptime")
            when = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(taken)) if taken else ""
            text = str(row["description"]).split("\n")[0] or "no-description"
            if state := row.get("snapstate"):
                text += f" (unusable: snapstate {state})"
            print(f"{'  ' * depth}`-> {row['name']:<{max(1, 27 - 2 * depth)}} {when:<23} {text}")
            if row["name"] != CURRENT:
                show(row["name"], depth + 1)

    show(None, 0)
