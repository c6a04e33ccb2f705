"""Make Corosync use the configured cluster name, which it only reads when it starts.

The QDevice sends the running name to its server, which compares it with the name in the certificate.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from functools import partial
from typing import Final

from quorate.base.errors import ClusterError
from quorate.cluster.ha_guard import wait_until
from quorate.cluster.remote import Remote
from quorate.node.host import Host

QUERY: Final = "corosync-cmapctl -g totem.cluster_name"
RESTART: Final = "systemctl restart corosync"
RESTART_SECONDS: Final = 90.0
"""For the restart, and again for the node to rejoin; both take a few seconds."""


def restart_outdated(host: Host, nodes: Sequence[str], name: str) -> None:
    """Restart Corosync, one node at a time, where it runs with another name. HA must be disarmed.

    Raises ClusterError, CommandError.
    """
    for node in nodes:
        login = Remote(host, node).argv()
        running = re.search(r"= (\S+)$", host.run([*login, QUERY], check=False).stdout.strip())
        if running is None or running[1] == name:
            continue
        host.out.line(f"restarting corosync on '{node}', which still uses the cluster name '{running[1]}'")
        host.run([*login, RESTART], timeout=RESTART_SECONDS)
        if not wait_until(host, partial(_has_rejoined, host, login), RESTART_SECONDS):
            raise ClusterError(
                f"'{node}' has not rejoined {RESTART_SECONDS:g} s after corosync was restarted: see"
                " 'pvecm status' there, then repeat the command"
            )


def _has_rejoined(host: Host, login: Sequence[str]) -> bool:
    mode = host.run([*login, "stat -c %A /etc/pve/local"], check=False).stdout
    return "lrw" in mode and all(member.online for member in host.cfs.members().nodes.values())
