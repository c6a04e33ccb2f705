"""The kernel's NFS and iSCSI clients behind an outgoing DROP policy without rules."""

import pytest

from lab import wait_for
from lab.cluster import wait_mounted
from tests.lab.replication.support_replication import sh

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

TARGET = "iqn.2026-01.org.example:lab"
SERVE = f"""
mkdir /srv/nas; echo '/srv/nas *(rw,no_root_squash,no_subtree_check)' > /etc/exports
printf '[nfsd]\\ngrace-time=10\\n' > /etc/nfs.conf
echo lun > /srv/lun; truncate -s 16M /srv/lun
systemctl start nfs-server tgt
tgtadm --mode target --op new --tid 1 --targetname {TARGET}
tgtadm --mode target --op bind --tid 1 --initiator-address ALL
tgtadm --mode logicalunit --op new --tid 1 --lun 1 --backing-store /srv/lun
"""


def test_storages_can_be_added_and_used(new_lab):
    client, server = new_lab(nodes=2, kernel="qemu", daemons=False).nodes
    sh(server, SERVE)
    address = server.address()

    def is_reachable():
        probe = ["timeout", "2", "bash", "-c", f"exec 3<>/dev/tcp/{address}/2049"]
        return client.run(probe, check=False).returncode == 0

    assert is_reachable()
    sh(client, "systemctl unmask pve-cluster pve-firewall; systemctl start pve-cluster")
    wait_mounted(client)
    sh(client, "mkdir -p /etc/pve/firewall /etc/pve/priv/lock")
    client.write_file("/etc/pve/firewall/cluster.fw", "[OPTIONS]\nenable: 1\npolicy_out: DROP\n")
    client.write_file("/etc/iscsi/initiatorname.iscsi", "InitiatorName=iqn.2026-01.org.example:n1\n")
    client.systemctl("start", "pve-firewall")
    wait_for(lambda: not is_reachable(), timeout=30, slowness=client.slowness, period=5, what="the policy")

    sh(client, f"pvesm add iscsi san --portal {address} --target {TARGET}")
    assert "san:0.0.1" in sh(client, "pvesm list san")
    assert sh(client, "head -c 3 /dev/disk/by-id/scsi-360*") == "lun"
    for version in (4, 3):
        name, share = f"v{version}", f"--server {address} --export /srv/nas --options vers={version}"
        sh(client, f"pvesm add nfs {name} {share}")
        sh(client, f"pvesm list {name}; cd /mnt/pve/{name}; flock {name} sh -c 'echo data > {name}'")
        assert server.read_file(f"/srv/nas/{name}") == "data\n"
