"""How a command of ``qm`` is declared that the API does not have, or that prints in a form of its own."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Final

from quorate.base.errors import ClusterError
from quorate.base.settings import Settings
from quorate.cfs.client import CfsError
from quorate.cli.framework.commandtree import Command, CommandFailed
from quorate.cli.framework.operation_commands import Entry
from quorate.guests.core.errors import GuestError
from quorate.schema import Parameter, String

VMID: Final = String(description="ID of the VM.", format="pve-vmid")

Run = Callable[[Settings, dict[str, Any]], int]

POWER_COMMANDS: Final[Mapping[str, Entry]] = {
    name: Entry(f"POST /nodes/{{node}}/qemu/{{vmid}}/status/{name}", ("vmid",))
    for name in ("start", "stop", "shutdown", "reboot", "reset", "suspend", "resume")
}


def own_command(
    settings: Settings,
    name: str,
    description: str,
    run: Run,
    positionals: tuple[str, ...] = ("vmid",),
    **parameters: Parameter,
) -> Command:
    """It takes the VM's ID first, unless ``positionals`` says otherwise."""

    def failing(params: dict[str, Any]) -> int:
        try:
            return run(settings, params)
        except _failures() as err:
            raise CommandFailed(str(err)) from err

    given = {"vmid": VMID, **parameters} if "vmid" in positionals else parameters
    return Command(
        name=name,
        group=0,
        run=failing,
        positionals=positionals,
        description=description,
        parameters=given,
    )


def _failures() -> tuple[type[Exception], ...]:
    """Imported only once something has failed, which keeps ``pct exec`` cheap."""
    from quorate.guests.qemu.run.command import CommandLineError
    from quorate.storage.names import StorageError

    return GuestError, CommandLineError, StorageError, CfsError, ClusterError
