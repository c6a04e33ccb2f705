"""Fetches a newer corosync.conf from the other members. Run by systemd units, not by users.

It runs without arguments before Corosync starts, and with ``--running`` on a node without quorum.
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
"""The only exit status that keeps Corosync from starting, so that a crash of this program does not."""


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
