"""``pvescheduler``: starts backup and replication jobs."""

from __future__ import annotations

import os

from quorate.base.pidfile import AlreadyRunningError
from quorate.base.settings import Settings
from quorate.scheduler.daemon import serve
from quorate.supervisor.command import daemon_command
from quorate.supervisor.supervisor import ServiceError


def run(settings: Settings) -> None:
    """Run the daemon. Raises ServiceError."""
    if os.geteuid() != 0:
        raise ServiceError("please run as root")
    try:
        serve(settings)
    except AlreadyRunningError as err:
        raise ServiceError(f"unable to start: {err} (see 'systemctl status pvescheduler')") from err
    except OSError as err:
        raise ServiceError(f"unable to write '{err.filename}': {err.strerror}") from err


def entry() -> None:
    daemon_command("pvescheduler", "The scheduler of backup and replication jobs.", run)


if __name__ == "__main__":
    entry()
