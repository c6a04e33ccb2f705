"""What changes of the cluster need first, and what to do where it is missing."""

from __future__ import annotations

from quorate.base.errors import ClusterError
from quorate.cfs.client import CfsError, NoQuorumError
from quorate.cluster import conffile
from quorate.cluster.votes import lost_quorum_hint
from quorate.node.host import Host

NOT_READY = "cluster not ready - no quorum?"


def require_quorum(host: Host) -> None:
    """Raises NoQuorumError with the way on."""
    if not host.cfs.quorate():
        way_on = hint(host)
        raise NoQuorumError(f"{NOT_READY}{way_on}, then repeat the command" if way_on else NOT_READY)


def hint(host: Host) -> str:
    """How there is quorum again, to put behind a sentence; empty if it is not for a lack of votes."""
    from quorate.cluster.quorum_device import qdevice_update

    try:
        return lost_quorum_hint(qdevice_update.votes_now(host, conffile.read(host)))
    except (ClusterError, CfsError):
        return ""  # the file system does not run
