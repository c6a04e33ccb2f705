"""``qm``: the virtual machines of the cluster, as root@pam (guests 1).

What a command takes, checks and does is said by the operation of the API that it calls; here stand the names,
and the commands that print in a form of their own.
"""

from __future__ import annotations

import json
import sys
import syslog
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from typing import Any, Final, NoReturn

from quorate.api.operations.confinement import OPERATIONS as CONFINEMENT
from quorate.api.operations.nodes.qemu.clone import OPERATIONS as CLONE
from quorate.api.operations.nodes.qemu.cloudinit import OPERATIONS as CLOUD_INIT
from quorate.api.operations.nodes.qemu.config import OPERATIONS as CONFIG
from quorate.api.operations.nodes.qemu.console import OPERATIONS as CONSOLE
from quorate.api.operations.nodes.qemu.create import OPERATIONS as CREATE
from quorate.api.operations.nodes.qemu.disks import OPERATIONS as DISKS
from quorate.api.operations.nodes.qemu.migration import OPERATIONS as MIGRATION
from quorate.api.operations.nodes.qemu.power import OPERATIONS as POWER
from quorate.api.operations.nodes.qemu.snapshots import OPERATIONS as SNAPSHOTS
from quorate.base.errors import raising
from quorate.base.process.waiting import wait_for_end
from quorate.base.settings import Settings
from quorate.cli.commands.qm.declare import POWER_COMMANDS, own_command
from quorate.cli.commands.qm.disks import disk_commands
from quorate.cli.commands.qm.dry_run import remote_command, with_dry_run
from quorate.cli.commands.qm.guest_agent import guest_commands
from quorate.cli.commands.qm.show import show_commands
from quorate.cli.commands.qm.terminal import console_commands
from quorate.cli.framework.commandtree import Command, CommandFailed, CommandTree, in_caller
from quorate.cli.framework.operation_commands import Entry, by_name, operation_command
from quorate.cli.framework.program import run_command_line
from quorate.cli.framework.root_commands import run_tree, tree_with_help
from quorate.cli.framework.taskoutput import follow
from quorate.guests.core.managed import find_managed
from quorate.guests.qemu.config import reconfigure
from quorate.guests.qemu.hotplug.live import reconcile_vm
from quorate.guests.qemu.qmp.monitor import MonitorError, ask
from quorate.guests.qemu.run.runtime import running_pid
from quorate.guests.qemu.run.termination import clean_up
from quorate.guests.workflows import actions
from quorate.node.host import Host
from quorate.schema import Boolean, Integer, String
from quorate.schema.patterns import Pattern

PROGRAM: Final = "qm"
_VM: Final = "/nodes/{node}/qemu/{vmid}"
COMMANDS: Final[Mapping[str, Entry]] = {
    "create": Entry("POST /nodes/{node}/qemu", ("vmid",), files=("sshkeys",)),
    "destroy": Entry(f"DELETE {_VM}", ("vmid",)),
    "set": Entry(f"PUT {_VM}/config", ("vmid",), files=("sshkeys",)),
    "cloudinit update": Entry(f"PUT {_VM}/cloudinit", ("vmid",)),
    "cloudinit dump": Entry(f"GET {_VM}/cloudinit/dump", ("vmid", "type")),
    "confinement enable": Entry("PUT /cluster/confinement", fixed={"enabled": True}),
    "confinement disable": Entry("PUT /cluster/confinement", fixed={"enabled": False}),
    "confinement show": Entry(f"GET {_VM}/confinement", ("vmid",)),
    "confinement set": Entry(f"PUT {_VM}/confinement", ("vmid", "mode")),
    "disk resize": Entry(f"PUT {_VM}/resize", ("vmid", "disk", "size")),
    "disk move": Entry(f"POST {_VM}/move_disk", ("vmid", "disk", "storage")),
    "move-disk": Entry(f"POST {_VM}/move_disk", ("vmid", "disk", "storage")),
    "move_disk": Entry(f"POST {_VM}/move_disk", ("vmid", "disk", "storage")),
    "disk unlink": Entry(f"PUT {_VM}/unlink", ("vmid",)),
    "resize": Entry(f"PUT {_VM}/resize", ("vmid", "disk", "size")),
    "migrate": Entry(f"POST {_VM}/migrate", ("vmid", "target")),
    "remote-migrate": Entry(f"POST {_VM}/remote_migrate", ("vmid", "target-vmid", "target-endpoint")),
    "unlink": Entry(f"PUT {_VM}/unlink", ("vmid",)),
    "sendkey": Entry(f"PUT {_VM}/sendkey", ("vmid", "key")),
    "clone": Entry(f"POST {_VM}/clone", ("vmid", "newid")),
    "template": Entry(f"POST {_VM}/template", ("vmid",)),
    "snapshot": Entry(f"POST {_VM}/snapshot", ("vmid", "snapname")),
    "delsnapshot": Entry(f"DELETE {_VM}/snapshot/{{snapname}}", ("vmid", "snapname")),
    "rollback": Entry(f"POST {_VM}/snapshot/{{snapname}}/rollback", ("vmid", "snapname")),
    **POWER_COMMANDS,
}
OLDER: Final = ("importdisk", "move-disk", "move_disk", "rescan")
"""Older aliases of ``disk`` subcommands."""
NEWER: Final = (
    "importovf",
    "import-vm",
    "move_disk",
    "reconcile",
    "check-starts",
    "confinement",
    "remote-migrate",
)
"""Commands that must not make the abbreviations of released ones ambiguous."""
GROUPS: Final = (
    ("list", "create", "import-vm", "importovf", "destroy", "clone", "template"),
    ("config", "pending", "set", "cloudinit", "showcmd", "unlock", "disk", "resize", "unlink", *OLDER),
    (
        "status",
        "start",
        "stop",
        "shutdown",
        "reboot",
        "reset",
        "suspend",
        "resume",
        "wait",
        "migrate",
        "remote-migrate",
    ),
    ("snapshot", "listsnapshot", "rollback", "delsnapshot"),
    ("terminal", "monitor", "vncproxy", "sendkey", "guest", "agent", "reconcile", "confinement"),
)

_BY_NAME: Final = by_name(
    [*CLONE, *CLOUD_INIT, *CONFIG, *CONFINEMENT, *CONSOLE, *CREATE, *DISKS, *MIGRATION, *POWER, *SNAPSHOTS]
)


def main(argv: Sequence[str], settings: Settings | None = None) -> int:
    """Run ``qm`` with these arguments; return the exit status."""
    settings = settings or Settings()
    return run_tree(build_tree(settings), argv, settings, guests="qemu")


def entry() -> NoReturn:
    """The console script."""
    run_command_line(PROGRAM, main)


def build_tree(settings: Settings) -> CommandTree:
    """Return all commands, bound to ``settings``."""

    own = (show_commands, console_commands, guest_commands, disk_commands, _own_commands)
    commands = [
        replace(with_dry_run(settings, "qemu", command), group=_group(command.name))
        for command in (
            *(
                operation_command(settings, name, each, _BY_NAME[each.operation])
                for name, each in COMMANDS.items()
            ),
            *(command for commands in own for command in commands(settings)),
        )
    ]
    older = [command.name for command in commands if command.name.split()[0] not in NEWER]
    return tree_with_help(PROGRAM, commands, older=[*older, "help"])


def _own_commands(settings: Settings) -> Iterator[Command]:
    """Yield the commands that have no API operation, including internal ones called by other nodes."""
    yield own_command(settings, "unlock", "Remove the lock of an interrupted operation.", _unlock)
    lenient = Boolean(description="Succeed even if a difference remains.", optional=True)
    yield own_command(
        settings,
        "reconcile",
        "Make a running VM's config and devices agree after an unfinished hot-plug.",
        _reconcile,
        ("vmid",),
        **{"warn-only": lenient},
    )
    seconds = Integer(description="Seconds to wait. Default: without limit.", minimum=1, optional=True)
    yield own_command(settings, "wait", "Wait until a VM has ended.", _wait, timeout=seconds)
    yield in_caller(
        own_command(
            settings,
            "mtunnel",
            "Used by migrations - do not use manually.",
            _tunnel,
            vmid=String(description="ID of the VM.", format="pve-vmid", optional=True),
        )
    )
    yield remote_command(settings)
    check = own_command(
        settings,
        "confinement check-storage",
        "Used by other nodes - do not use manually.",
        _check_storage,
        ("storage",),
        storage=String(description="ID of the storage.", format="pve-storage-id"),
    )
    yield replace(check, internal=True)
    yield own_command(settings, "nbdstop", "Used by migrations - do not use manually.", _stop_nbd)
    text = String(description="Whether it was so: 0 or 1.", pattern=Pattern("[01]?", "0 or 1"))
    yield own_command(
        settings,
        "cleanup",
        "Remove what is left of a VM that has ended. Done by itself - do not use manually.",
        _clean_up,
        positionals=("vmid", "clean-shutdown", "guest-requested"),
        **{"clean-shutdown": text, "guest-requested": text},
    )


def _tunnel(settings: Settings, params: dict[str, Any]) -> int:
    from quorate.guests.migration.server import serve

    vmid = params.get("vmid")
    return serve(Host(settings=settings), int(vmid) if vmid else None)


def _check_storage(settings: Settings, params: dict[str, Any]) -> int:
    from quorate.guests.qemu.confinement.storage_needs import need_of_storage  # slow to import

    print(json.dumps(need_of_storage(Host(settings=settings), params["storage"])))
    return 0


def _stop_nbd(settings: Settings, params: dict[str, Any]) -> int:
    with raising(CommandFailed, MonitorError):
        ask(settings, int(params["vmid"]), "nbd-server-stop")
    return 0


def _clean_up(settings: Settings, params: dict[str, Any]) -> int:
    host, vmid = Host(settings=settings), int(params["vmid"])
    if clean_up(host, vmid) and find_managed(host, "qemu", vmid) is None:
        return follow(
            actions.start_task(host, vmid), settings, sys.stdout
        )  # the task would end with this unit
    return 0


def _unlock(settings: Settings, params: dict[str, Any]) -> int:
    vmid = int(params["vmid"])
    reconfigure.unlock(Host(settings=settings), vmid)
    syslog.syslog(syslog.LOG_INFO, f"executed 'qm unlock {vmid}'")
    return 0


def _reconcile(settings: Settings, params: dict[str, Any]) -> int:
    host, vmid = Host(settings=settings), int(params["vmid"])
    if difference := reconcile_vm(host, vmid).to_text():
        text = f"VM {vmid} still differs from its config ({difference}): reboot it with 'qm reboot {vmid}'"
        if not params.get("warn-only"):
            raise CommandFailed(text)
        host.out.warning(text)
    return 0


def _wait(settings: Settings, params: dict[str, Any]) -> int:
    vmid, seconds = int(params["vmid"]), params.get("timeout")
    pid = running_pid(settings, vmid)
    if pid is None:
        return 0
    print(f"waiting until VM {vmid} stops (PID {pid})", flush=True)
    while not wait_for_end(pid, seconds or 3600.0):
        if seconds:
            raise CommandFailed("wait failed - got timeout")
    return 0


def _group(name: str) -> int:
    first = name.split()[0]
    return next((number for number, names in enumerate(GROUPS) if first in names), len(GROUPS))


if __name__ == "__main__":
    entry()
