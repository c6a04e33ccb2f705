"""Replaces the API's workers after a change of the node's certificate, name or cluster."""

from __future__ import annotations

from typing import Final

from quorate.node.host import Host

RELOAD_SECONDS: Final = 90.0
"""For each service: systemd reloads them one after the other, and each waits 80 s for its new worker."""


def reload_api(host: Host, *units: str) -> None:
    """Reload or restart the units. Raises CommandError."""
    host.run(["systemctl", "reload-or-restart", *units], timeout=RELOAD_SECONDS * len(units))
