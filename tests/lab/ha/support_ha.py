"""A cluster for HA tests: shared storage, and guests that are observed from outside (`lab.guests.ha`)."""

from __future__ import annotations

from contextlib import contextmanager

from lab.guests.ha import HaCluster
from tests.lab.conftest import STEADY_TOKEN
from tests.lab.support_warnings import KILLED_PMXCFS, MEMBERSHIP_CHANGE, SERVICE_RESTART

FENCING = "|".join(
    (
        r"lost lock 'ha_|the watchdog is not fed and may reset this node|was reset by its watchdog",
        r"watchdog is about to expire|disable watchdog updates",
        r"pve-ha-(crm|lrm)\S*: .*(cannot (read|write)|the round of the master failed|loop took too long)",
        r"could not notify via target 'mail-to-root'",  # the nodes have no sendmail
    )
)
NODE_FAILURE = "|".join((FENCING, MEMBERSHIP_CHANGE, KILLED_PMXCFS, SERVICE_RESTART))
"""The warnings of a cluster that loses a node and fences it."""


@contextmanager
def ha_cluster(laboratories, directory, *, nodes=3, token=STEADY_TOKEN, **options):
    """Yield an `HaCluster`. ``directory``: an empty one on the machine; ``options``: those of `Lab`."""
    with laboratories.cluster(nodes=nodes, token=token, **options) as lab:
        yield HaCluster(lab, directory)
