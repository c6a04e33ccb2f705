"""Runs a command of ``qm`` or ``pct`` on the node that owns the guest, which never forwards it again."""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Mapping, Sequence
from enum import Enum, auto
from typing import Any, Final

from quorate.base.process.commands import LOCALLY
from quorate.base.settings import Settings
from quorate.cli.framework.commandtree import Command, CommandFailed
from quorate.cli.framework.options import collect
from quorate.guests.core.config.reader import ConfigReader
from quorate.node.host import Host


class Route(Enum):
    """How a command treats a guest of another node."""

    FORWARD = auto()
    ATTACH = auto()
    """Forwarded with the caller's input and terminal."""
    REFUSE = auto()
    """It works on files of the node on which it is typed."""
    LOCAL = auto()
    """Other nodes and daemons call it for what this node has of a guest, or it creates the guest."""


_NAMES: Final = {
    Route.FORWARD: (
        *("status", "config", "pending", "set", "unlock", "destroy", "clone", "template", "migrate"),
        *("start", "stop", "shutdown", "reboot", "reset", "suspend", "resume", "wait"),
        *("snapshot", "listsnapshot", "rollback", "delsnapshot"),
        *("resize", "rescan", "unlink", "move-disk", "move_disk", "importdisk"),
        *("disk resize", "disk rescan", "disk unlink", "disk move", "disk import"),
        *("move-volume", "move_volume", "df", "fsck", "fstrim", "unmount", "log"),
        *("cloudinit dump", "cloudinit pending", "cloudinit update", "confinement set", "confinement show"),
        *("agent", "guest cmd", "guest exec", "guest exec-status", "showcmd", "sendkey", "reconcile"),
        "remote-migrate",
    ),
    Route.ATTACH: ("terminal", "monitor", "guest passwd", "console", "enter", "exec"),
    Route.REFUSE: ("push", "pull", "mount"),
    Route.LOCAL: (
        "create",
        "restore",
        "import-vm",
        "importovf",
        "mtunnel",
        "nbdstop",
        "cleanup",
        "vncproxy",
    ),
}
ROUTES: Final = {name: route for route, names in _NAMES.items() for name in names}
"""All commands of both programs that take a VMID."""
_LOCAL_OPTIONS: Final = ("migratedfrom", "nocheck", "warn-only")
"""Migrations and daemons use them, and mean this node."""
_KEY_FILE: Final = "sshkeys"


def forward(
    settings: Settings,
    program: str,
    kind: str,
    command: Command,
    words: Sequence[str],
    values: Mapping[str, Any],
) -> int | None:
    """Run the command on the guest's node and return its exit status; None if it is to run here.

    ``words``: the arguments after the command's name; ``values``: the same, validated. Raises QuorateError.
    """
    route = ROUTES.get(command.name, Route.LOCAL)
    is_start_check = command.name == "start" and (values.get("dry-run") or "node" in values)
    if route is Route.LOCAL or is_start_check or any(map(values.get, _LOCAL_OPTIONS)):
        return None
    guest = ConfigReader(Host(settings=settings), int(values["vmid"]), kind)
    owner = guest.owner()
    if owner is None or owner == guest.host.node or _runs_here(guest):
        return None
    try:
        return _run_on(guest.host, owner, program, command, words, values)
    except CommandFailed as err:
        raise CommandFailed(
            f"{guest.label} {guest.vmid} belongs to node '{owner}': {err}", err.status
        ) from err


def _run_on(
    host: Host, owner: str, program: str, command: Command, words: Sequence[str], values: Mapping[str, Any]
) -> int:
    from quorate.cli.framework.other_node import attach, reach, run_there

    route, remote = ROUTES[command.name], reach(host, owner)
    given = collect(words, command.parameters, command.positionals)
    if reason := _local_need(route, values):
        ssh = shlex.join(
            ["ssh", f"root@{remote.address}", shlex.join([program, *_words(command, _masked(given))])]
        )
        raise CommandFailed(f"this command {reason}. Run it on '{owner}':\n  {ssh}")
    if route is Route.ATTACH:
        return attach(remote, [*LOCALLY, program, *_words(command, given)])
    stdin = _take_input(given, values)
    return run_there(remote, [*LOCALLY, program, *_words(command, given)], stdin)


def _runs_here(guest: ConfigReader) -> bool:
    """A guest whose config was moved away while it ran must not be reported as stopped by its new node."""
    from quorate.guests.lxc.run.runtime import is_running
    from quorate.guests.qemu.run.runtime import RuntimeFiles, running_pid

    settings, vmid = guest.host.settings, guest.vmid
    if running_pid(settings, vmid) is not None:
        return not RuntimeFiles(settings, vmid).standby.exists()  # the target of a migration
    return is_running(settings, vmid)


def _local_need(route: Route, values: Mapping[str, Any]) -> str | None:
    """Return what the command needs from this node, which forwarding cannot carry."""
    if route is Route.REFUSE:
        return "uses files of the node on which it runs"
    if values.get("keep-env"):
        return "cannot take its environment variables along"
    sources = [values["source"]] if "source" in values else []
    for name, value in values.items():
        if name != "description" and isinstance(value, str):
            sources += re.findall(r"(?:^|,)import-from=([^,]+)", value)
        elif isinstance(value, Mapping) and "import-from" in value:
            sources.append(value["import-from"])
    for source in sources:
        if not re.match(r"[A-Za-z][\w.-]*:", source) or os.path.lexists(source):
            return f"reads the file '{source}' on the node on which it runs"
    return None


def _take_input(given: dict[str, object], values: Mapping[str, Any]) -> bytes:
    """Ask for passwords and read the input here, and adapt ``given``. Return the command's input."""
    from quorate.cli.framework.operation_commands import ASK, PASSWORDS, file_text, new_password

    given.update({name: new_password() for name in PASSWORDS if given.get(name) == ASK})
    if _KEY_FILE in given:
        given[_KEY_FILE] = "/dev/stdin"
        return file_text(values[_KEY_FILE]).encode()
    if values.get("pass-stdin"):
        from quorate.guests.qemu.agent.guest_agent import MAX_STDIN

        return sys.stdin.buffer.read(MAX_STDIN + 1)  # the other node refuses what is too long
    return b""


def _words(command: Command, given: Mapping[str, Any]) -> list[str]:
    """Spell the command out, since another version may read an abbreviation differently."""
    options: list[str] = []
    for name, value in given.items():
        if name not in command.positionals:
            for item in value if isinstance(value, list) else [value]:
                options += [f"--{name}", item]
    placed = [given[name] for name in command.positionals if name in given]
    last = placed.pop() if isinstance(placed[-1] if placed else None, list) else []
    if any(word.startswith("-") for word in placed):
        placed, last = [], [*placed, *last]
    return [*command.name.split(), *placed, *options, *(["--", *last] if last else [])]


def _masked(given: Mapping[str, object]) -> dict[str, object]:
    """Replace passwords by the value that prompts for them."""
    from quorate.cli.framework.operation_commands import ASK, PASSWORDS

    return {name: ASK if name in PASSWORDS else value for name, value in given.items()}
