"""Print the state of Corosync on the other members as JSON, queried over SSH.

pmxcfs runs this while Corosync is restarted node by node, when it cannot reach them through Corosync.
"""

from __future__ import annotations

import json
import re
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from quorate.base.errors import ClusterError
from quorate.base.process.commands import CommandError
from quorate.cluster.parallel_ssh import AT_ONCE
from quorate.cluster.remote import Remote
from quorate.node.host import Host

QUERY: Final = "corosync-cmapctl -g totem.config_version; stat -c 'mode %A' /etc/pve/local"
"""/etc/pve is writable only with quorum."""
QUERY_SECONDS: Final = 6.0
"""A running member responds in under a second; the rollback must not wait for one that is down."""


def query_peers(host: Host) -> dict[str, tuple[int, bool]]:
    """Return the running config_version and the quorum state of each offline member that responds."""

    def query(node: str) -> tuple[int, bool] | None:
        try:
            output = Remote(host, node).run("-n", QUERY, timeout=QUERY_SECONDS, check=False).stdout
        except (CommandError, ClusterError):
            return None
        version = re.search(r"^totem\.config_version .*= (\d+)$", output, re.MULTILINE)
        return (int(version[1]), "\nmode lrw" in output) if version else None

    offline = [name for name, member in host.cfs.members().nodes.items() if not member.online]
    with ThreadPoolExecutor(AT_ONCE) as pool:
        states = dict(zip(offline, pool.map(query, offline), strict=True))
    return {node: state for node, state in states.items() if state is not None}


if __name__ == "__main__":
    print(json.dumps(query_peers(Host())))
