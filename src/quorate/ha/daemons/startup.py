"""Starts an HA daemon, and keeps it dormant until the cluster uses HA.

A dormant daemon has not loaded the engine and writes nothing, so HA costs little where it is not used.
"""

from __future__ import annotations

import logging
import os
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from typing import Final

from quorate.base.notification import tell_ready
from quorate.base.pidfile import AlreadyRunningError, only_one
from quorate.base.settings import Settings
from quorate.supervisor.supervisor import ServiceError

_log = logging.getLogger(__name__)

POLL_SECONDS: Final = 0.5
_SIGNS_OF_USE: Final = ("resources.cfg", "crm_commands", "manager_status")


def run_daemon(name: str, settings: Settings, serve: Callable[[Settings], None]) -> None:
    """Call ``serve`` once HA is in use. Until then SIGTERM simply ends the process. Raises ServiceError."""
    if os.geteuid() != 0:
        raise ServiceError("please run as root")
    with ExitStack() as stack:
        try:
            stack.enter_context(only_one(settings.at(f"/run/{name}.pid")))
        except AlreadyRunningError as err:
            raise ServiceError(f"unable to start: {err} (see 'systemctl status {name}')") from err
        except OSError as err:
            raise ServiceError(f"unable to write '{err.filename}': {err.strerror}") from err
        tell_ready()
        os.environ.pop("NOTIFY_SOCKET", None)  # tasks and the programs they run must not report as the daemon
        if not is_ha_in_use(settings):
            _log.info("waiting for an HA configuration")
            while not is_ha_in_use(settings):
                time.sleep(POLL_SECONDS)
        serve(settings)


def is_ha_in_use(settings: Settings) -> bool:
    return any(_has_content(settings.mountpoint / "ha" / name) for name in _SIGNS_OF_USE)


def _has_content(path: Path) -> bool:
    try:
        return path.stat().st_size > 0
    except OSError:
        return False
