"""``pvereport``: files and output of commands that help to support a node, without secrets."""

from __future__ import annotations

import os
import sys
from collections.abc import Sequence
from typing import NoReturn

from quorate.base.clock import Clock
from quorate.base.process.commands import run_command
from quorate.base.settings import Settings
from quorate.cli.framework.program import run_command_line
from quorate.node.report import make_report
from quorate.tasks import local_node


def main(argv: Sequence[str], settings: Settings | None = None) -> int:
    """Print the report; return the exit status. Works even if no cluster service is running."""
    if argv:
        print("USAGE: pvereport", file=sys.stderr)
        return 255
    if os.geteuid() != 0:
        print("please run as root", file=sys.stderr)
        return 255
    sys.stdout.write(make_report(settings or Settings(), local_node(), run_command, Clock().now()))
    return 0


def entry() -> NoReturn:
    """The console script."""
    run_command_line("pvereport", main)


if __name__ == "__main__":
    entry()
