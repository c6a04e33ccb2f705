"""Keeps a node with Proxmox VE or quorate 0.5 out of a cluster whose guests it would put at risk."""

from __future__ import annotations

from quorate.base.errors import ClusterError
from quorate.base.settings import OWN_JOIN_VERSION
from quorate.cfs.client import Cfs
from quorate.cfs.sdn.store import SdnStore
from quorate.cfs.sites.store import read_sites
from quorate.corosync.conf_edit import NewNode


def refuse_if_too_old(cfs: Cfs, new: NewNode) -> None:
    """Raise QuorateError, also with ``new.force``, which every join over SSH sets.

    Proxmox VE and quorate 0.5 send the same request, so what forbids one of them forbids both.
    """
    if new.api_version >= OWN_JOIN_VERSION:
        return
    if read_sites(cfs):
        risk = "is paired with another site or has invited one, and the node could start that site's guests"
    elif SdnStore(cfs).running().vnets:
        risk = "has VNets, and the node might let users connect guests to them without permission"
    else:
        return
    raise ClusterError(
        f"'{new.name}' runs Proxmox VE or an older quorate. This cluster {risk}:"
        " install the cluster's version of quorate on the node, and join again"
    )
