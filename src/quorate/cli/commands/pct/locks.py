"""``pct unlock``."""

from __future__ import annotations

import syslog
from collections.abc import Iterator
from typing import Any

from quorate.base.settings import Settings
from quorate.cli.commands.pct.declare import own_command
from quorate.cli.framework.commandtree import Command, CommandFailed
from quorate.guests.core.config.store import ConfigStore
from quorate.node.host import Host


def commands(settings: Settings) -> Iterator[Command]:
    yield own_command(settings, "unlock", "Remove the lock of an interrupted operation.", _unlock)


def _unlock(settings: Settings, params: dict[str, Any]) -> int:
    config = ConfigStore(Host(settings=settings), int(params["vmid"]), "lxc")
    with config.opened(skiplock=True) as file:
        if file.current.values.pop("lock", None) is None:
            raise CommandFailed(f"no lock found trying to remove any lock of CT {config.vmid}")
        config.write(file)
    syslog.syslog(syslog.LOG_INFO, f"executed 'pct unlock {config.vmid}'")
    return 0
