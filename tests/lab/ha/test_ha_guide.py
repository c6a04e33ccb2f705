"""Runs the commands of docs/guide/ha.md on three nodes with shared storage."""

from tests.lab.guide import PAGES, perform_and_count, read_guide
from tests.lab.ha.support_ha import ha_cluster

PROVOKED = r"vm:101.*(vmbr9|set aside|error)|vmbr9|ha/resources\.cfg.*'stoped'"
"""The page makes a start fail, and breaks a line of resources.cfg."""


def test_ha_guide(laboratories, tmp_path, allow_warnings, record_property):
    allow_warnings(PROVOKED)
    with ha_cluster(laboratories, tmp_path, token=None) as cluster:
        moved = cluster.add_vm(100, cluster.nodes[0], managed=False, name="web")
        cluster.add_vm(101, cluster.nodes[0], managed=False, name="db")
        perform_and_count(cluster.lab, read_guide(PAGES / "ha.md"), record_property)
        moved.wait_for_writes([cluster.lab.node("n2")])
        moved.check()
