"""Ceph on a host that has only Debian and our package. The kernel's client needs User-Mode Linux."""

import pytest

from lab.building.package import ensure_package
from lab.cluster import wait_mounted
from lab.guests.debian_container import ensure_busybox_template
from lab.roots.local_mirror import seen_mirror, use_mirror
from lab.roots.plain import OFFERED, ensure_plain_root
from lab.roots.releases import node_suite
from quorate.ceph.setup import DISK_PACKAGES, PACKAGES
from tests.lab.ceph.support_ceph import query, refused, run, troubles, wait_clean, wait_until
from tests.lab.containers.support_running_containers import BUSYBOX, Ct, upload_template
from tests.lab.ha.support_health import findings, wait_findings
from tests.lab.package.support_installed import IDLE_VM, has_pattern, sh, write_pattern
from tests.lab.package.support_package import APT_SECONDS, SEEN, install_by_readme

pytestmark = [pytest.mark.long, pytest.mark.timeout(7200)]


@pytest.fixture(scope="module", params=["shared", "uml"])
def node(laboratories, request):
    """One monitor, one OSD, the storage "vms", and a CephFS as the storage "files"."""
    suite, has_kernel = node_suite(), request.param == "uml"
    seen = {str(ensure_package(suite).parent): SEEN, **seen_mirror(suite, [*PACKAGES, *DISK_PACKAGES])}
    root = ensure_plain_root(suite, () if suite == "trixie" else OFFERED)  # those of the other tests
    options = {"kernel": "uml", "memory": 4096} if has_kernel else {}
    with laboratories.lab(nodes=1, root=root, seen=seen, **options) as lab:
        node = lab.node("n1")
        install_by_readme([node])
        assert "pveceph install" in refused(node, "pveceph init")
        use_mirror(node)
        install = ["bash", "-lec", "apt-get update; pveceph install --yes"]
        assert "is installed" in node.run(install, timeout=APT_SECONDS).stdout
        disk = node.spare_disk if has_kernel else "/srv/osd.img"
        sh(node, "truncate -s 4G /srv/osd.img; pveceph init --size 1; pveceph mon create")
        sh(node, f"pveceph osd create {disk}; pveceph pool create vms --pg_num 4 --add_storages 1")
        sh(node, "pveceph mds create; pveceph fs create --pg_num 8")
        sh(node, f"pvesm add cephfs files --content backup,iso --fuse {int(not has_kernel)}")
        sh(node, f"pvesm set vms --krbd {int(has_kernel)}")
        wait_clean(node)
        yield node


@pytest.fixture(autouse=True)
def expected(allow_warnings):
    allow_warnings(
        "waiting for storage|space of storage|storage '(vms|files)'|end task UPID:n1:.*:(qm|vz)start"
    )


def test_manager_has_all_its_modules(node):
    assert not [check for check in query(node, "ceph health")["checks"] if check.startswith("MGR_")]


def test_guests_keep_their_data_over_a_restore_and_start_after_a_reboot(node, allow_warnings):
    sh(node, f"qm create 100 {IDLE_VM} --scsi0 vms:0.01 --onboot 1; qm start 100")
    write_pattern(node, 100, 7)
    sh(node, "vzdump 100 --storage files; qm snapshot 100 before")
    write_pattern(node, 100, 8)
    sh(node, "qmrestore /mnt/pve/files/dump/vzdump-qemu-100-*.vma 101 --storage vms")
    container = Ct(node, 200)
    if node.has_own_kernel:
        upload_template(node, ensure_busybox_template(), BUSYBOX)
        container.create("--unprivileged", "1", "--onboot", "1", rootfs="vms:0.05").pct("start")
        container.sh("echo kept > /file")
        sh(node, "vzdump 200 --storage files --mode snapshot; pct resize 200 rootfs 64M")
        allow_warnings("what QEMU supports: .*got timeout")  # Ceph's start saturates this kernel's one CPU

    node.reboot()
    wait_mounted(node)
    if not node.has_own_kernel:
        shutdown = sh(node, "journalctl --merge --output cat")
        assert shutdown.index("Stopped pve-ceph-fuse") < shutdown.rindex("Stopping ceph-mds@")
    wait_until(node, "the VMs to start", lambda: run(node, "qm list").count("running") == 2)
    assert (has_pattern(node, 100, 8), has_pattern(node, 101, 7)) == (True, True)
    if node.has_own_kernel:
        wait_until(node, "the container to start", container.init)
        assert container.sh("cat /file") == "kept"
        sh(node, "pct stop 200; pct destroy 200")
        log = sh(node, "journalctl --boot --unit pvestatd --output cat")
        assert log.rfind("what QEMU supports again") >= log.rfind("unable to send what QEMU supports")
    assert "vzdump-qemu-100" in run(node, "pvesm list files")
    sh(node, "for id in 100 101; do qm stop $id; qm destroy $id; done")
    assert query(node, "rbd ls vms") == []


def test_hung_cephfs_becomes_a_finding_and_clears(node):
    key = "STORAGE_INACTIVE storage/n1/files"
    wait_until(node, "a report without it", lambda: not {key, "NODE_SILENT node/n1"} & findings(node).keys())
    node.systemctl("kill", "--signal=STOP", "ceph-mds@n1")
    try:
        wait_findings(node, key)
    finally:
        node.systemctl("kill", "--signal=CONT", "ceph-mds@n1")
    wait_until(node, "the finding to clear", lambda: key not in findings(node))


def set_ratios(node, *ratios):
    for name, ratio in zip(("nearfull", "backfillfull", "full"), ratios, strict=True):
        run(node, f"ceph osd set-{name}-ratio {ratio}")


def test_full_osd_is_reported_and_loses_nothing(node, allow_warnings):
    allow_warnings("end task UPID:n1:.*:qm(create|snapshot)")
    sh(node, f"qm create 102 {IDLE_VM} --scsi0 vms:0.01; qm start 102")
    write_pattern(node, 102, 9)
    set_ratios(node, 0.0001, 0.0001, 0.0001)
    try:
        wait_until(node, "the OSD to be full", lambda: "OSD_FULL" in query(node, "ceph health")["checks"])
        assert "full" in "".join(troubles(node).values())
        wait_until(node, "the status to say so", lambda: "100.00%" in run(node, "pvesm status --storage vms"))
        assert "is full" in refused(node, "qm create 103 --scsi0 vms:0.01")
    finally:
        set_ratios(node, 0.85, 0.9, 0.95)
    wait_until(node, "the OSD to have room", lambda: "OSD_FULL" not in query(node, "ceph health")["checks"])
    assert has_pattern(node, 102, 9)
    sh(node, "qm create 103 --scsi0 vms:0.01; qm stop 102; qm destroy 102; qm destroy 103")
    assert query(node, "rbd ls vms") == []
