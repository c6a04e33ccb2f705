"""Decodes the fields of /proc/mounts and /proc/self/mountinfo."""

from __future__ import annotations

import re
from typing import Final

_ESCAPE: Final = re.compile(r"\\([0-7]{3})")


def unescaped(field: str) -> str:
    """Decode the octal escapes for spaces, tabs, newlines and backslashes in a path or source."""
    return _ESCAPE.sub(lambda found: chr(int(found[1], 8)), field)
