"""``pvestatd``: sends this node's status to the cluster every 10 s."""

from __future__ import annotations

import os

from quorate import __version__
from quorate.base.pidfile import AlreadyRunningError
from quorate.base.process.loading import loading_modules
from quorate.base.settings import Settings
from quorate.supervisor.command import daemon_command
from quorate.supervisor.supervisor import ServiceError


def run(settings: Settings) -> None:
    """Run the daemon. Raises ServiceError."""
    if os.geteuid() != 0:
        raise ServiceError("please run as root")
    with loading_modules():
        from quorate.api.operations.root import version_info
        from quorate.cfs.peers import BOOT_FIELD, NETWORKS_FIELD, SPARES_FIELD, TOKEN_HASHES_FIELD
        from quorate.cfs.products import COMPANIONS_FIELD, HISTORY_FIELD, PRODUCT_FIELD, SITES_FIELD
        from quorate.node.boot import boot_id
        from quorate.statd.daemon import serve

    try:
        serve(
            settings,
            {
                **version_info(),
                PRODUCT_FIELD: __version__,
                SPARES_FIELD: "1",
                COMPANIONS_FIELD: "1",
                HISTORY_FIELD: "1",
                SITES_FIELD: "1",
                NETWORKS_FIELD: "1",
                TOKEN_HASHES_FIELD: "1",
                BOOT_FIELD: boot_id(Settings()),
            },
        )
    except AlreadyRunningError as err:
        raise ServiceError(f"unable to start: {err} (see 'systemctl status pvestatd')") from err
    except OSError as err:
        raise ServiceError(f"unable to write '{err.filename}': {err.strerror}") from err


def entry() -> None:
    daemon_command("pvestatd", "The status daemon of a cluster's node.", run)


if __name__ == "__main__":
    entry()
