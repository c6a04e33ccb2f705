"""Logs a failure when it starts and when it ends, not in every round."""

from __future__ import annotations

import logging
from collections.abc import Iterable
from typing import Final

_log = logging.getLogger(__name__)

MAX_TEXT: Final = 500
"""Maximum length of a logged reason; another program's output can be long."""


class Failures:
    def __init__(self) -> None:
        self._present: set[str] = set()

    def began(self, what: str, why: object, *, warn: bool = True) -> None:
        """Log "unable to ``what``" once: as a warning, or at INFO level if ``warn`` is false."""
        if what in self._present:
            return
        self._present.add(what)
        level = logging.WARNING if warn else logging.INFO
        text = " ".join(str(why).split())[:MAX_TEXT]
        _log.log(level, "unable to %s: %s; will try again", what, text)

    def ended(self, what: str) -> None:
        if what in self._present:
            self._present.remove(what)
            _log.info("able to %s again", what)

    def forget_others(self, whats: Iterable[str]) -> None:
        """Drop the failures that are not in ``whats``, because they are no longer retried."""
        self._present &= set(whats)
