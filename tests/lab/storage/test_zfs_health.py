"""Damage to a ZFS pool becomes a health finding without anybody asking."""

import pytest

from lab import wait_for
from lab.cluster import wait_mounted
from tests.lab.ha.support_health import findings, sh, wait_codes

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

CREATE = """
modprobe zfs; truncate -s 128M /srv/pool.img; zpool create -O compression=off tank /srv/pool.img
yes precious | head -c 1M > /tank/file; zpool sync tank; mkdir -p /etc/pve/nodes/n1
"""
DAMAGE = """
offset=$(grep -abom1 precious /srv/pool.img | cut -d: -f1)
echo damaged | dd of=/srv/pool.img bs=1 seek=$offset conv=notrunc,fsync; zpool scrub -w tank; zpool sync tank
"""


def test_data_errors_in_a_pool_that_is_online(laboratories):
    with laboratories.lab(nodes=1, daemons=False, kernel="qemu", zfs=True) as lab:
        (node,) = lab.nodes
        sh(node, "systemctl unmask pve-cluster pve-health; systemctl start pve-cluster")
        wait_mounted(node)
        sh(node, f"{CREATE}systemctl start pve-health")
        wait_for(lambda: "NODE_SILENT node/n1" not in findings(node), timeout=900, period=20, what="a report")
        assert "ZFS_DATA_ERRORS" not in str(findings(node))
        sh(node, DAMAGE)
        assert sh(node, "zpool list -Ho health tank").strip() == "ONLINE"
        wait_codes(node, "ZFS_DATA_ERRORS", "ZFS_DEVICE_ERRORS")
