"""Gets the members' newer corosync.conf. A program of the units, not of users.

Without an argument before Corosync starts; with ``--running`` for a node that has no quorum.
"""

from __future__ import annotations

import sys
from collections.abc import Sequence
from typing import Final, NoReturn

from quorate.base.errors import ClusterError
from quorate.base.process.commands import CommandError
from quorate.cli.framework.program import run_command_line
from quorate.cluster import conf_update
from quorate.node.files import HostFileError
from quorate.node.host import Host

MUST_NOT_START: Final = 77
"""The only status that keeps Corosync from starting: a fault in here must not."""


def entry() -> NoReturn:
    """The console script."""
    run_command_line("pve-corosync-conf-update", lambda words: main(Host(), words))


def main(host: Host, words: Sequence[str]) -> int:
    try:
        if "--running" in words:
            conf_update.catch_up(host)
            return 0
        return 0 if conf_update.fetch(host) else MUST_NOT_START
    except (ClusterError, CommandError, HostFileError, OSError) as e:
        print(f"unable to look for a newer corosync.conf: {e}", file=sys.stderr, flush=True)
        return 0


if __name__ == "__main__":
    entry()
