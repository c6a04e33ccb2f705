"""``pvedaemon``: the part of the API that runs as root, on a local socket."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from quorate.api.processes.service import command_line, run_privileged
from quorate.base.settings import Settings

if TYPE_CHECKING:
    from quorate.forkserver.server import ForkServer


def entry() -> None:
    run = partial(run_privileged, commands=_fork_server)
    command_line("pvedaemon", "The cluster API's privileged half, on a local socket.", run)


def _fork_server(settings: Settings) -> ForkServer:
    """Create the fork server. Called in the worker, so that the supervisor stays small."""
    from quorate.cli.daemons.served_programs import load_programs
    from quorate.forkserver.launcher import SOCKET
    from quorate.forkserver.server import ForkServer

    return ForkServer(settings.at(SOCKET), load_programs(settings))


if __name__ == "__main__":
    entry()
