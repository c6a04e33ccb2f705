"""Runs docs/guide/replication.md: two nodes with a QDevice and only local LVM-thin lose a node."""

import pytest

from lab.checking_guest import check_reports
from lab.ha import HaCluster, HaVM
from tests.lab.guide import PAGES, perform_and_count, read_guide
from tests.lab.support_ha import NODE_FAILURE
from tests.lab.support_lvm import speed_up


@pytest.mark.long
@pytest.mark.timeout(7200)
def test_replication_guide(laboratories, tmp_path, allow_warnings, record_property):
    allow_warnings(
        f"{NODE_FAILURE}|corosync-qdevice|space of storage|100-0: got unexpected replication job error"
    )
    with laboratories.cluster(nodes=3, members=2, kernel="uml", token=None) as lab:
        n1, n2, server = lab.nodes
        server.systemctl("stop", "pvestatd", "pveproxy", "pvedaemon", "pvescheduler")
        vm = HaVM(HaCluster(lab, tmp_path, nodes=[n1, n2], storage=False), 100)
        n1.write_file("/root/guest-arguments", vm.arguments())
        for node in (n1, n2):
            speed_up(node)
        perform_and_count(lab, read_guide(PAGES / "replication.md"), record_property)

        vm.wait_for_writes([n2])
        before, after = vm.reports(n1), vm.reports(n2)
        check_reports(after)
        assert before[0].step < after[0].step <= before[-1].step + 2  # it continued from the replica
        vm.verify(n2)
