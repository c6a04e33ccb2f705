"""Rename a running cluster.

Corosync reads ``cluster_name`` at startup. The name is not sent between nodes, so nodes with the old and new
names interoperate and no restart is needed. Only a QDevice needs the new name to be active; its setup ensures
that (`running_name`).
"""

from __future__ import annotations

from quorate.base.errors import ClusterError
from quorate.cfs.log import record
from quorate.cluster import conffile
from quorate.cluster.ha_guard import ha_disarmed
from quorate.cluster.links.link_change import wait_until_confirmed
from quorate.cluster.planned import PlannedChange
from quorate.cluster.quorum import require_quorum
from quorate.corosync.conf import CorosyncConf, to_text
from quorate.corosync.conf_changes import mark_of
from quorate.corosync.conf_edit import rename_cluster
from quorate.node.host import Host
from quorate.node.locks import config_change_lock
from quorate.tasks.steps import Steps
from quorate.tasks.worker import TaskInterrupted


def plan(host: Host, name: str) -> PlannedChange:
    """Plan the rename. Raises ClusterError or CfsError if it is refused."""
    conffile.require_cluster(host)
    require_quorum(host)
    conffile.require_no_update(host)
    if (reason := refusal(conffile.read(host), name)) is not None:
        raise ClusterError(reason)
    return PlannedChange([f"Enter '{name}' in corosync.conf"], lambda steps: carry_out(host, name, steps))


def refusal(conf: CorosyncConf, name: str) -> str | None:
    """Return why the cluster cannot take this name, or None. Pure."""
    if conf.cluster_name == name:
        return f"the cluster is called '{name}' already"
    if "device" in conf.quorum:
        return (
            "the QDevice's certificate is made out to the cluster's present name: run 'pvecm qdevice remove'"
            " first, and set it up again afterwards"
        )
    return None


def carry_out(host: Host, name: str, steps: type[Steps]) -> None:
    """Rename the cluster. Raises ClusterError if the nodes do not confirm; they then keep the old name."""
    for step in steps:
        step.begin()
        host.out.line(str(step))
    with ha_disarmed(host):
        with config_change_lock(host):
            before = conffile.read(host)
            written = conffile.activate(host, rename_cluster(before, name))
        try:
            wait_until_confirmed(host, mark_of(to_text(written)))
        except TaskInterrupted as e:
            raise ClusterError(
                f"{e}\nThe name '{name}' is in corosync.conf, and the nodes confirm it by themselves. To roll"
                f" back run 'pvecm cluster rename {before.cluster_name}'"
            ) from e
    record(host.settings, f"renamed the cluster to {name}")
