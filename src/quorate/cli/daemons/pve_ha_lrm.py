"""``pve-ha-lrm``: the local resource manager of HA."""

from __future__ import annotations

from quorate.base.settings import Settings
from quorate.ha.daemons.startup import run_daemon
from quorate.supervisor.command import daemon_command

NAME = "pve-ha-lrm"


def entry() -> None:
    daemon_command(
        NAME, "The local resource manager of HA.", lambda settings: run_daemon(NAME, settings, _serve)
    )


def _serve(settings: Settings) -> None:
    from quorate.ha.daemons.lrm import serve  # imported only once HA is in use

    serve(settings)


if __name__ == "__main__":
    entry()
