"""``pct migrate`` and ``remote-migrate``, and the tunnel command that runs on the target node."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from quorate.api.operations.nodes.lxc.migration import OPERATIONS
from quorate.base.settings import Settings
from quorate.cli.commands.pct.declare import CT, api_commands, own_command
from quorate.cli.framework.commandtree import Command, in_caller
from quorate.cli.framework.operation_commands import Entry
from quorate.node.host import Host

_ENTRIES: Final = {
    "migrate": Entry(f"POST {CT}/migrate", ("vmid", "target")),
    "remote-migrate": Entry(f"POST {CT}/remote_migrate", ("vmid", "target-vmid", "target-endpoint")),
}


def commands(settings: Settings) -> Iterator[Command]:
    yield from api_commands(settings, _ENTRIES, OPERATIONS)
    yield in_caller(own_command(settings, "mtunnel", "Used by migrations - do not use manually.", _tunnel))


def _tunnel(settings: Settings, params: dict[str, Any]) -> int:
    from quorate.guests.migration.container.agent import serve

    return serve(Host(settings=settings), int(params["vmid"]))
