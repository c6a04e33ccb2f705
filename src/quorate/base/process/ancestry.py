"""The process on whose behalf this one runs."""

from __future__ import annotations

import os

_client: int | None = None


def run_for(client: int) -> None:
    """Record the client of a forked command, whose real parent is the fork server."""
    global _client
    _client = client


def caller_pid() -> int:
    """Return the first process on the way to the admin's shell."""
    return _client or os.getppid()
