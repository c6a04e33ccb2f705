"""How ``qm`` and ``pct`` print a guest's options."""

from __future__ import annotations

import sys
from collections.abc import Iterable, Mapping

from quorate.config.guest import GuestFile
from quorate.config.keyvalue import escape
from quorate.guests.core.config.sizing import mistakes


def print_pending(rows: Iterable[Mapping[str, object]]) -> None:
    """Print the result of ``GET pending``."""
    for row in rows:
        key = row["key"]
        if "value" in row and "delete" not in row:
            print(f"cur {key}: {one_line(row['value'])}")
        if "pending" in row:
            print(f"new {key}: {one_line(row['pending'])}")
        if "delete" in row:
            print(f"del {key}: {one_line(row.get('value', ''))}")


def print_mistakes(file: GuestFile) -> None:
    """Warn of the lines that have no effect, since the list of options omits them."""
    for mistake in mistakes(file, f"{file.vmid}.conf"):
        print(one_line(mistake), file=sys.stderr)


def one_line(value: object) -> str:
    """Escape line breaks and other control characters as the config file does."""
    return "%0A".join(escape(line) for line in str(value).split("\n"))
