"""Joins between a node of the last release and one of this version."""

import pytest

from lab.cluster import join, wait_quorate
from lab.errors import LabError
from tests.lab.package.support_released import released_pair, upgrade
from tests.lab.support_warnings import SERVICE_RESTART

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]


def test_released_node_joins_a_cluster_with_a_network_only_once_it_is_upgraded(
    laboratories, tmp_path, allow_warnings
):
    allow_warnings(f"{SERVICE_RESTART}|Cluster join aborted")
    with released_pair(laboratories, tmp_path, members=1) as lab:
        n1, n2 = lab.nodes
        upgrade(n1)
        n1.run(["pvecm", "network", "create", "red"])
        with pytest.raises(LabError, match="This cluster has VNets"):
            join(n2, n1, links=1)
        assert "n2" not in n1.read_file("/etc/pve/corosync.conf")
        upgrade(n2)
        join(n2, n1, links=1)
        wait_quorate(lab.nodes)


def test_released_member_accepts_a_node_of_this_version(laboratories, tmp_path, allow_warnings):
    allow_warnings(SERVICE_RESTART)
    with released_pair(laboratories, tmp_path, members=1) as lab:
        n1, n2 = lab.nodes
        upgrade(n2)
        join(n2, n1, links=1)
        wait_quorate(lab.nodes)
