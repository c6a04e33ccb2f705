"""Running containers on LVM, LVM-thin, ZFS and RBD: snapshots, resizing, backups, clones and moves."""

import pytest

from lab.storage.ceph import ExternalCeph
from tests.lab.ceph.support_rbd import add_storage
from tests.lab.containers.support_running_containers import BUSYBOX, Ct, single_node
from tests.lab.storage.support_lvm import sh, speed_up

pytestmark = [pytest.mark.long, pytest.mark.timeout(7200)]

LVM = """
pvesm add lvmthin thin --vgname pool --thinpool thin --content rootdir
pvesm add lvm thick --vgname pool --content rootdir
"""
ZFS = """
modprobe zfs
zpool create tank "$0"
pvesm add zfspool zfs --pool tank --content rootdir
"""
DESCRIBE = """
cd /proc/$(lxc-info -n {vmid} -pH)/root/srv
stat -c '%n %u:%g %a %h %s' samples/*; getfattr -hd -m - -e hex samples/*; cat file samples/owned
"""
DUMP = "/var/lib/vz/dump"


@pytest.fixture(scope="module")
def block_node(laboratories):
    with single_node(laboratories, kernel="uml", ceph=True) as node:
        speed_up(node)
        sh(node, f"vgcreate -q pool {node.spare_disk}; lvcreate -q -L 1G -T pool/thin; {LVM}")
        yield node


def test_lvm_thin(block_node):
    exercise(block_node, "thin", 100)
    assert "vm-10" not in sh(block_node, "lvs --noheadings -o lv_name; dmsetup ls")


def test_thick_lvm(block_node):
    """It has neither snapshots nor linked clones, and its volumes are active only while they are mounted."""
    ct, copy = Ct(block_node, 200), Ct(block_node, 201)
    before = create(ct, "thick")
    assert "move it to LVM-thin" in ct.refusal("snapshot", "one")
    grow(ct)
    restore_backup(ct, copy, "thick", mode="suspend")
    assert describe(copy) == before
    copy.pct("destroy", "--force", "1")

    ct.pct("stop")
    assert "vm--20" not in sh(block_node, "dmsetup ls")
    ct.pct("resize", "rootfs", "+64M")
    ct.pct("template")
    assert "create full clone" in ct.pct("clone", str(copy.vmid)).stdout
    copy.pct("move-volume", "rootfs", "thin", "--delete", "1")
    copy.pct("start")
    assert (describe(copy), size_in_mib(copy) > 160) == (before, True)
    for each in (ct, copy):
        each.pct("destroy", "--force", "1")
    assert "vm-20" not in sh(block_node, "lvs --noheadings -o lv_name")


def test_rbd(block_node):
    add_storage(block_node, ExternalCeph(block_node).create(), "rbd", "ceph", "--content", "rootdir")
    exercise(block_node, "ceph", 300)
    assert sh(block_node, "find /sys/devices/rbd -maxdepth 1 -name '[0-9]*'") == ""


def test_zfs(laboratories):
    with single_node(laboratories, kernel="qemu", zfs=True) as node:
        node.run(["sh", "-ec", ZFS, node.spare_disk], timeout=300)
        exercise(node, "zfs", 400)
        assert sh(node, "zfs list -H -t all -o name") == "tank"


def exercise(node, storage, vmid):
    """One container always runs meanwhile: its mount namespace must not keep the others' volumes busy."""
    ct, template, copy = (Ct(node, vmid + number) for number in range(3))
    before = create(ct, storage)
    ct.pct("snapshot", "one")
    restore_backup(ct, copy, storage, mode="snapshot")
    assert describe(copy) == before
    ct.sh("rm -r /srv/file /srv/samples")
    grow(ct)

    ct.pct("clone", str(template.vmid), "--snapname", "one", "--full", "1")
    ct.pct("rollback", "one", "--start", "1")
    assert (describe(ct), size_in_mib(ct) <= 64) == (before, True)
    ct.pct("delsnapshot", "one")
    copy.pct("destroy", "--force", "1")

    template.pct("template")
    assert "create linked clone" in template.pct("clone", str(copy.vmid)).stdout
    copy.pct("move-volume", "rootfs", "local")
    copy.pct("set", "--mp0", f"{unused_volume(copy)},mp=/linked")
    copy.pct("start")
    assert describe(copy) == before
    assert copy.sh("touch /linked/srv/writable; cat /linked/srv/file") == "unflushed"
    for each in (copy, template, ct):
        each.pct("destroy", "--force", "1")
    assert sh(node, f"pvesm list {storage}", timeout=300).splitlines()[1:] == []
    assert [each.leftovers() for each in (copy, template, ct)] == [[], [], []]


def create(ct, storage):
    ct.create("--start", "1", template=BUSYBOX, rootfs=f"{storage}:0.0625")
    ct.sh("echo unflushed > /srv/file")
    description = describe(ct)
    for part in ("owned 101234:105678 640 2", "posix_acl_access", "user.origin", "security.capability"):
        assert part in description
    return description


def describe(ct):
    return sh(ct.node, DESCRIBE.format(vmid=ct.vmid))


def size_in_mib(ct):
    return int(ct.sh("df -m / | tail -1").split()[-5])


def grow(ct):
    ct.pct("resize", "rootfs", "128M")
    assert size_in_mib(ct) > 100


def unused_volume(ct):
    return ct.config().partition("unused0: ")[2].split()[0]


def restore_backup(ct, restored, storage, *, mode):
    """``mode``: what a backup in snapshot mode is expected to use."""
    init = ct.init()
    log = sh(ct.node, f"mkdir -p {DUMP}; vzdump {ct.vmid} --mode snapshot --dumpdir {DUMP} 2>&1", timeout=600)
    assert (f"INFO: backup mode: {mode}\n" in log, "WARN" in log, ct.init()) == (True, False, init), log
    archive = f"{DUMP}/vzdump-lxc-{ct.vmid}-*.tar"
    sh(ct.node, f"pct restore {restored.vmid} {archive} --storage {storage} --start 1", timeout=600)
