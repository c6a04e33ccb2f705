"""The programs that the fork server runs, and the script that is installed for each.

The package build loads this file by its path, so it imports nothing from quorate.
"""

from __future__ import annotations

import shlex
from typing import Final

SOCKET: Final = "/run/pvedaemon/commands.sock"
PROGRAMS: Final = {
    "ha-manager": "quorate.cli.commands.ha_manager.main",
    **{name: f"quorate.cli.commands.{name}.main" for name in ("pct", "pvesh", "pvesm", "pvesr", "qm")},
    **{
        name: f"quorate.cli.commands.{name}"
        for name in ("pveam", "pveceph", "pvenode", "pveum", "qmrestore", "vzdump")
    },
}
"""Their modules. Daemons and repair tools, such as pvecm and pve-firewall, must not depend on the server."""


def launcher_script(name: str, python: str, package: str) -> str:
    """``python``: the interpreter on the host; ``package``: the directory of `quorate` there."""
    client = [python, "-I", "-S", f"{package}/forkserver/client.py", SOCKET]
    return f'#!/bin/sh\nexec {shlex.join(client)} {PROGRAMS[name]} "$@"\n'
