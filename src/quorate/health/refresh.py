"""Has all nodes repeat their health checks, and waits for the results."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final

from quorate.base.settings import Settings
from quorate.base.waiting import wait_until
from quorate.cfs.client import Cfs
from quorate.health.reports import request_refresh
from quorate.health.verdict import Verdict, read_verdict

POLL_SECONDS: Final = 0.5


def refresh(settings: Settings, expected: Callable[[Verdict], Iterable[str]], timeout: float) -> list[str]:
    """Return the ``expected`` nodes that have sent no new report in time. Raises CfsError."""
    request = request_refresh(Cfs(settings))

    def pending() -> list[str]:
        verdict = read_verdict(settings)
        return sorted({*expected(verdict)} - verdict.refreshed(request))

    return [] if wait_until(lambda: not pending(), timeout, POLL_SECONDS) else pending()
