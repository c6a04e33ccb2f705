"""``qmeventd``: ends the processes of VMs whose guests have powered off."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import signal
import sys
from collections.abc import Sequence
from typing import NoReturn

from quorate.base.process.loading import loading_modules
from quorate.base.process.loop_signals import handling_signals
from quorate.base.settings import Settings
from quorate.cli.framework.program import run_command_line


def main(argv: Sequence[str], settings: Settings | None = None) -> int:
    """Serve until SIGTERM; returns the exit status."""
    if argv:
        print("usage: qmeventd (no arguments; it stays in the foreground)", file=sys.stderr)
        return 2
    logging.basicConfig(level=logging.INFO, format="%(levelname)s: %(message)s")
    with contextlib.suppress(asyncio.CancelledError):
        asyncio.run(_serve(settings or Settings()))
    return 0


async def _serve(settings: Settings) -> None:
    with loading_modules():
        from quorate.guests.qemu.run.events import EventServer
        from quorate.tasks import local_node

    task = asyncio.current_task()
    assert task is not None
    with handling_signals({signal.SIGTERM: task.cancel, signal.SIGINT: task.cancel}):
        await EventServer(settings, local_node()).serve()


def entry() -> NoReturn:
    """The console script."""
    run_command_line("qmeventd", main)


if __name__ == "__main__":
    entry()
