"""Parses JSON that a user can edit or another program has written."""

from __future__ import annotations

import json
from typing import Any


def parse_json(content: bytes | str) -> Any:
    """Raise ValueError for any invalid content; `json.loads` raises RecursionError for deep nesting."""
    try:
        return json.loads(content)
    except RecursionError:
        raise ValueError("it is nested too deeply") from None
