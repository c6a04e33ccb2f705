"""Warnings about files that are parsed for each request: logged once, and again if the fault returns."""

from __future__ import annotations

import logging
from typing import Final

from quorate.config.sections import Warnings

_log = logging.getLogger(__name__)
_present: Final[dict[str, frozenset[str]]] = {}
"""By file."""


def complain(file: str, warnings: Warnings) -> None:
    before, now = _present.get(file, frozenset()), dict.fromkeys(text for _, text in sorted(warnings))
    _present[file] = frozenset(now)
    for text in now:
        if text not in before:
            _log.warning("file '%s' %s", file, text)
