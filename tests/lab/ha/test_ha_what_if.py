"""The guide to the failure preview, on a cluster with running managed VMs."""

import pytest

from tests.lab.guide import PAGES, perform_and_count, read_guide
from tests.lab.ha.support_ha import ha_cluster
from tests.lab.ha.support_health import protection, sh


@pytest.mark.long
def test_guide_to_what_if_doctor_and_ok_to_stop(laboratories, tmp_path, record_property):
    with ha_cluster(laboratories, tmp_path, token=None) as cluster:
        n1 = cluster.lab.node("n1")
        assert "HA" not in n1.run(["pvecm", "ok-to-stop"]).stdout
        cluster.add_vm(100, n1, name="web")
        cluster.add_vm(101, n1, name="db", virtio0="local:0.01")
        perform_and_count(cluster.lab, read_guide(PAGES / "ha-what-if.md"), record_property)

        assert "may reset" not in sh(n1, "ha-manager what-if n3")
        sh(n1, "corosync-cmapctl -s totem.token u32 40000")
        assert "the watchdog may reset n1" in sh(n1, "ha-manager what-if n3")
        assert "may also reset healthy nodes" in str(protection(n1, 100))
        assert "a node failure may reset the healthy nodes" in n1.run(["pvecm", "doctor"], check=False).stdout
