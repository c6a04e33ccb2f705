"""The ZFS driver and the guides on ZFS and btrfs, on an emulated node with the real modules."""

from pathlib import Path

import pytest

from lab import wait_for
from lab.cluster import wait_mounted
from tests.lab.guide import PAGES, perform_and_count, read_guide
from tests.lab.storage import support_node_contract, support_node_replication, support_node_zfs
from tests.lab.storage.support_contract import CASES, Contract

pytestmark = [pytest.mark.long, pytest.mark.timeout(7200)]  # a first run may compile ZFS


class ZfsContract(Contract):
    """Runs the contract's cases and those of `support_node_zfs`."""

    def __init__(self, node):
        super().__init__(node, "tank")
        node.run(["mkdir", "-p", "/root/tests/lab/storage"])
        for file in (Path(support_node_contract.__file__), Path(support_node_zfs.__file__)):
            node.write_file(f"/root/tests/lab/storage/{file.name}", file.read_text())
        argv = ["/opt/quorate/.venv/bin/python", "-m", "tests.lab.storage.support_node_zfs"]
        self._start = lambda: node.start_process(argv)


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.lab(nodes=1, kernel="qemu", zfs=True) as lab:
        wait_mounted(lab.node("n1"))
        yield lab


@pytest.fixture(scope="module")
def contract(lab):
    node = lab.node("n1")
    node.run(["sh", "-ec", support_node_zfs.PREPARE, "sh", node.spare_disk])
    with ZfsContract(node) as contract:
        yield contract


@pytest.mark.parametrize("case", [*CASES, *support_node_zfs.ZFS_CASES])
def test_contract(contract, case):
    contract.run(case)


@pytest.mark.parametrize("page", ["zfs.md", "btrfs.md"])
def test_guide(lab, page, record_property):
    perform_and_count(lab, read_guide(PAGES / page), record_property)


def test_replication_survives_a_cut_stream_a_failover_and_a_rollback(lab, contract):
    script = Path(support_node_replication.__file__).read_text()
    done = lab.node("n1").run(["/opt/quorate/.venv/bin/python", "-c", script], timeout=600)
    assert done.stdout.endswith("replication works\n")


def test_running_vm_is_resized_and_snapshotted_on_a_zvol(lab, contract):
    def sh(script):
        return lab.node("n1").run(["sh", "-ec", script], timeout=300).stdout

    sh(
        """zfs create tank/vms
        pvesm add zfspool vms --pool tank/vms --sparse 1
        qm create 200 --memory 32 --kvm 0 --cpu qemu64 --freeze 1 --vga none --virtio0 vms:0.0625
        qm start 200
        qm resize 200 virtio0 +8M
        qm snapshot 200 saved --vmstate 1"""
    )
    assert sh("zfs get -Hp -o value volsize tank/vms/vm-200-disk-0") == f"{72 << 20}\n"
    assert sh("zfs list -H -r -t all -o name tank/vms").split()[1:] == [
        "tank/vms/vm-200-disk-0",
        "tank/vms/vm-200-disk-0@saved",
        "tank/vms/vm-200-state-saved",
    ]
    sh("qm rollback 200 saved; qm stop 200; qm destroy 200")
    assert sh("zfs list -H -r -t all -o name tank/vms") == "tank/vms\n"


@pytest.mark.parametrize("loss", ["zpool export tank", "zpool export tank; zpool import -N tank"])
def test_status_daemon_mounts_a_pool_and_nothing_is_created_below_it_before(lab, contract, loss):
    node = lab.node("n1")

    def sh(script, check=True):
        return node.run(["sh", "-ec", script], timeout=300, check=check)

    sh(
        f"""systemctl stop pvestatd 'storage-activation-*'
        zfs create -p tank/backup
        pvesm add zfspool whole --pool tank
        pvesm add dir archives --path /tank/backup --content backup
        rm -f /run/quorate-storage/attempts/whole  # as after a boot
        {loss}"""
    )
    try:
        listed = sh("/opt/quorate/.venv/bin/python -m quorate.storage.activate / n1 archives", check=False)
        assert "but is not mounted" in listed.stderr
        sh("test ! -e /tank/backup/dump; systemctl start pvestatd")
        wait_for(
            lambda: sh("mountpoint /tank/backup", check=False).returncode == 0,
            timeout=60,
            slowness=node.slowness,
            what="the dataset to be mounted",
        )
        sh("pvesm list archives; test -d /tank/backup/dump")
    finally:
        sh("pvesm remove archives; pvesm remove whole; zfs load-key -a")
