"""``pct restore``."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from quorate.api.operations.nodes.lxc.create import OPERATIONS
from quorate.base.settings import Settings
from quorate.cli.commands.pct.declare import api_commands
from quorate.cli.framework.commandtree import Command
from quorate.cli.framework.operation_commands import Entry

_FOR_CREATE_ONLY = ("password", "ssh-public-keys")


def commands(settings: Settings) -> Iterator[Command]:
    entry = Entry("POST /nodes/{node}/lxc", ("vmid", "ostemplate"), fixed={"restore": True})
    (command,) = api_commands(settings, {"restore": entry}, OPERATIONS)
    parameters = {name: each for name, each in command.parameters.items() if name not in _FOR_CREATE_ONLY}
    parameters["ostemplate"] = replace(
        parameters["ostemplate"], description="The backup: a volume ID, a path, or - for standard input."
    )
    yield replace(
        command,
        description="Restore a container from a backup. Options replace the stored ones.",
        parameters=parameters,
        new_names=frozenset({"vmid"}),
    )
