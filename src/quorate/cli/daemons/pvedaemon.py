"""``pvedaemon``: the part of the API that runs as root, on a local socket."""

from __future__ import annotations

from quorate.api.processes.service import command_line, run_privileged


def entry() -> None:
    command_line("pvedaemon", "The cluster API's privileged half, on a local socket.", run_privileged)


if __name__ == "__main__":
    entry()
