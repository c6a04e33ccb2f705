"""``qm``: the virtual machines of this node, as root@pam (guests 1).

The entry point. Loading all commands costs more than running most, so frequent ones load alone.
"""

from __future__ import annotations

import atexit
import gc
from collections.abc import Sequence
from typing import Final, NoReturn

from quorate.base.settings import Settings
from quorate.cli.commands.qm.declare import POWER_COMMANDS
from quorate.cli.framework.commandtree import Command, CommandTree
from quorate.cli.framework.operation_commands import by_name, operation_command
from quorate.cli.framework.program import run_command_line
from quorate.cli.framework.root_commands import run_tree, tree_with_help

PROGRAM: Final = "qm"
GC_THRESHOLD: Final = 100_000


def main(argv: Sequence[str], settings: Settings | None = None) -> int:
    """Behaves like `quorate.cli.commands.qm.tree.main`."""
    settings = settings or Settings()
    command = _frequent_command(settings, argv[0]) if argv else None
    if command is not None:
        return run_tree(tree_with_help(PROGRAM, [command]), argv, settings, guests="qemu")
    from quorate.cli.commands.qm import tree as qm

    return qm.main(argv, settings)


def build_tree(settings: Settings) -> CommandTree:
    """Return all commands, for the man page and the completion scripts."""
    from quorate.cli.commands.qm import tree as qm

    return qm.build_tree(settings)


def entry() -> NoReturn:
    """The console script."""
    # Importing creates many objects and little garbage: a short command need not collect, nor at its exit.
    gc.set_threshold(GC_THRESHOLD)
    atexit.register(gc.freeze)
    run_command_line(PROGRAM, main)


def _frequent_command(settings: Settings, name: str) -> Command | None:
    if name == "status":
        from quorate.cli.commands.qm.status import status_command

        return status_command(settings)
    if (power := POWER_COMMANDS.get(name)) is not None:
        from quorate.api.operations.nodes.qemu.power import OPERATIONS

        return operation_command(settings, name, power, by_name(OPERATIONS)[power.operation])
    return None


if __name__ == "__main__":
    entry()
