"""A running container on LVM-thin, ZFS and RBD: snapshots, resizing, clones and templates."""

from contextlib import contextmanager

import pytest

from lab.ceph import ExternalCeph
from lab.cluster import wait_mounted
from tests.lab.support_lvm import speed_up
from tests.lab.support_rbd import add_storage
from tests.lab.support_running_containers import BUSYBOX, Ct, prepare_node

pytestmark = [pytest.mark.long, pytest.mark.timeout(7200)]

POOLS = """
vgcreate -q pool "$0"
lvcreate -q -L 600M -T pool/thin
pvesm add lvmthin thin --vgname pool --thinpool thin --content rootdir
modprobe zfs
truncate -s 600M /srv/zfs.img
zpool create tank /srv/zfs.img
pvesm add zfspool zfs --pool tank --content rootdir
"""
SAMPLES = "cd /srv/samples; stat -c '%n %u:%g %a %h %s' *; md5sum owned"


@contextmanager
def single_node(laboratories, **options):
    with laboratories.lab(nodes=1, daemons=False, **options) as lab:
        node = lab.node("n1")
        node.systemctl("unmask", "pve-cluster")
        node.systemctl("start", "pve-cluster")
        wait_mounted(node)
        node.run(["mkdir", "-p", "/etc/pve/nodes/n1/lxc", "/etc/pve/priv/lock"])  # no daemon does it here
        prepare_node(node)
        yield node


@pytest.fixture(scope="module")
def node(laboratories):
    with single_node(laboratories, kernel="qemu", zfs=True) as node:
        node.run(["/usr/libexec/lxc/lxc-apparmor-load"], timeout=120)  # lxc.service is masked in the lab
        speed_up(node)
        node.run(["sh", "-ec", POOLS, node.spare_disk], timeout=300)
        yield node


@pytest.mark.parametrize("storage", ["zfs", "thin"])
def test_local_storage(node, storage):
    exercise(node, storage, 100 if storage == "zfs" else 200)


def test_rbd(laboratories):
    with single_node(laboratories, kernel="uml", ceph=True) as node:
        add_storage(node, ExternalCeph(node).create(), "rbd", "ceph", "--content", "rootdir")
        exercise(node, "ceph", 100)
        assert node.run(["sh", "-c", "ls /sys/devices/rbd | grep '^[0-9]'"], check=False).stdout == ""


def exercise(node, storage, vmid):
    def pct(*arguments):
        return node.run(["pct", *map(str, arguments)], timeout=600).stdout

    ct, linked = Ct(node, vmid), Ct(node, vmid + 2)
    pct("create", vmid, BUSYBOX, "--rootfs", f"{storage}:0.0625", "--start", 1)
    samples = ct.sh(f"echo unflushed > /srv/file; {SAMPLES}")
    pct("snapshot", vmid, "one")
    ct.sh("rm -r /srv/file /srv/samples")

    pct("resize", vmid, "rootfs", "128M")
    assert int(ct.sh("df -m / | tail -1").split()[-5]) > 100

    pct("clone", vmid, vmid + 1, "--snapname", "one", "--full", 1)
    pct("rollback", vmid, "one", "--start", 1)
    assert (ct.sh("cat /srv/file"), ct.sh(SAMPLES)) == ("unflushed", samples)
    pct("delsnapshot", vmid, "one")
    pct("destroy", vmid, "--force", 1)

    pct("template", vmid + 1)
    assert "create linked clone" in pct("clone", vmid + 1, linked.vmid)
    pct("start", linked.vmid)
    assert (linked.sh("touch /srv/writable; cat /srv/file"), linked.sh(SAMPLES)) == ("unflushed", samples)
    pct("destroy", linked.vmid, "--force", 1)
    pct("destroy", vmid + 1)
    assert node.run(["pvesm", "list", storage], timeout=300).stdout.splitlines()[1:] == []
