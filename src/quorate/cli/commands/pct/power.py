"""``pct start``, ``stop``, ``shutdown`` and ``reboot``."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from quorate.api.operations.nodes.lxc.status import OPERATIONS
from quorate.base.settings import Settings
from quorate.cli.commands.pct.declare import CT, api_commands
from quorate.cli.commands.qm.dry_run import with_dry_run
from quorate.cli.framework.commandtree import Command
from quorate.cli.framework.operation_commands import Entry

NAMES: Final = ("start", "stop", "shutdown", "reboot", "suspend", "resume")


def commands(settings: Settings) -> Iterator[Command]:
    plain = api_commands(
        settings, {name: Entry(f"POST {CT}/status/{name}", ("vmid",)) for name in NAMES}, OPERATIONS
    )
    return (with_dry_run(settings, "lxc", command) for command in plain)
