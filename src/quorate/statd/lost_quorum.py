"""What the status daemon does about a lost quorum: have a newer corosync.conf looked for.

A node that was cut off while the configuration changed goes on with its old one when it is connected again,
and gets in no more. The work is done by a unit of its own, so that no round waits for it.
"""

from __future__ import annotations

from typing import Final

from quorate.access.keys import is_quorate
from quorate.base.errors import raising
from quorate.base.process.commands import CommandError, Runner, run_command
from quorate.base.settings import Settings

FIRST: Final = 2
"""Rounds without quorum before the first look: a restart takes less."""
EVERY: Final = 6
"""Rounds between two looks: a node may be cut off for days."""
UNIT: Final = "pve-corosync-conf.service"


class LostQuorum:
    def __init__(self, settings: Settings, run: Runner = run_command) -> None:
        self._settings = settings
        self._run = run
        self._rounds = 0

    def check(self) -> None:
        """Call it once a round. Raises OSError when the unit cannot be started."""
        clustered = self._settings.corosync_conf.exists()
        if not clustered or is_quorate(self._settings.mountpoint / "local"):
            self._rounds = 0
            return
        self._rounds += 1
        if self._rounds % EVERY == FIRST:
            with raising(OSError, CommandError):
                self._run(["systemctl", "start", "--no-block", UNIT])
