"""``pct start``, ``stop``, ``shutdown`` and ``reboot``."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from quorate.api.operations.nodes.lxc.status import OPERATIONS
from quorate.base.settings import Settings
from quorate.cli.commandtree import Command
from quorate.cli.operation_commands import Entry
from quorate.cli.pct.declare import CT, api_commands

NAMES: Final = ("start", "stop", "shutdown", "reboot", "suspend", "resume")


def commands(settings: Settings) -> Iterator[Command]:
    return api_commands(
        settings, {name: Entry(f"POST {CT}/status/{name}", ("vmid",)) for name in NAMES}, OPERATIONS
    )
