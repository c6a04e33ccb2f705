"""Disks of stopped VMs between two nodes: a thin disk of 1 TiB, and targets that are full or hang."""

import re
import time

import pytest

from lab import wait_for
from tests.support.faulty_storage import faulty_storage

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

GIB = 1 << 30
LIMIT = 1.5 * GIB
EXTENTS = [f"-P {number + 1} {number * 127}G 128M" for number in range(8)]
"""1 GiB, spread over the disk."""


@pytest.fixture(scope="module")
def cluster(laboratories):
    with laboratories.cluster(nodes=2, token=None) as lab:
        for name in ("data", "faulty"):
            lab.nodes[0].run(["pvesm", "add", "dir", name, "--path", f"/srv/{name}", "--content", "images"])
        yield lab


def qm(node, *argv, check=True):
    done = node.run(["qm", *map(str, argv)], check=check, timeout=900)
    return done.stdout + done.stderr


def disk_path(node, vmid, key="scsi0"):
    volid = re.search(
        rf"^{key}: ([^,\n]+)", node.read_file(f"/etc/pve/qemu-server/{vmid}.conf"), re.MULTILINE
    )
    return node.run(["pvesm", "path", volid[1]]).stdout.strip()


def qemu_io(node, path, verb, extents):
    commands = [word for extent in extents for word in ("-c", f"{verb} {extent}")]
    node.run(["qemu-io", "-f", path.rpartition(".")[2], *commands, "-c", "flush", path], timeout=600)


def images(node, storage):
    return node.run(
        ["find", f"/srv/{storage}", "-type", "f", "!", "-name", ".quorate-storage-*"]
    ).stdout.split()


@pytest.mark.parametrize(("vmid", "form"), [(100, "raw"), (110, "qcow2")])
def test_thin_terabyte_costs_as_much_as_its_data(cluster, vmid, form):
    """The qcow2 disk has the default preallocated metadata, and a snapshot during the migration."""
    n1, n2 = cluster.nodes

    def measure(node, *argv, result=vmid, key="scsi0"):
        started = time.monotonic()
        log = qm(node, *argv)
        elapsed, path = time.monotonic() - started, disk_path(n2, result, key)
        used = int(n2.run(["stat", "-c", "%b", path]).stdout) * 512
        print(f"{form}, qm {argv[0]} {argv[1]}: {elapsed:.1f} s, {used / GIB:.3f} GiB on the target")
        assert used <= LIMIT
        qemu_io(n2, path, "read", EXTENTS)
        return log

    def bytes_received():
        return sum(
            map(int, n2.run(["sh", "-c", "cat /sys/class/net/eth*/statistics/rx_bytes"]).stdout.split())
        )

    qm(n1, "create", vmid, "--scsi0", f"data:1024,format={form}")
    qemu_io(n1, disk_path(n1, vmid), "write", EXTENTS)
    if form == "qcow2":
        qm(n1, "snapshot", vmid, "first")
    before = bytes_received()
    log = measure(n1, "migrate", vmid, "n2")
    on_the_wire = bytes_received() - before
    print(f"{form}: {on_the_wire / GIB:.3f} GiB on the wire")
    assert GIB <= int(re.search(r"sent (\d+) bytes", log)[1]) <= on_the_wire <= LIMIT
    if form == "qcow2":
        qm(n2, "delsnapshot", vmid, "first")
    measure(n2, "clone", vmid, vmid + 1, result=vmid + 1)
    qm(n2, "destroy", vmid + 1)
    measure(n2, "disk", "import", vmid, disk_path(n2, vmid), "data", "--format", form, key="unused0")
    measure(n2, "disk", "move", vmid, "scsi0", "local", "--delete", "1")
    qm(n2, "destroy", vmid)


def test_disk_move_flushes_the_copy_before_it_deletes_the_source(cluster):
    n1 = cluster.nodes[0]
    with faulty_storage("/srv/faulty", node=n1) as disk:
        qm(n1, "create", 120, "--scsi0", "faulty:1")
        qemu_io(n1, disk_path(n1, 120), "write", ["-P 7 0 8M"])
        qm(n1, "disk", "move", 120, "scsi0", "faulty", "--format", "qcow2", "--delete", "1")
        assert disk.deletions() == {"images/120/vm-120-disk-0.raw": []}
        qemu_io(n1, disk_path(n1, 120), "read", ["-P 7 0 8M"])
        qm(n1, "destroy", 120)


def test_failed_or_interrupted_migration_leaves_no_volume_on_the_target(cluster, allow_warnings):
    allow_warnings("migration aborted|storage migration for|received interrupt")
    n1, n2 = cluster.nodes
    qm(n1, "create", 130, "--scsi0", "data:1")
    qemu_io(n1, disk_path(n1, 130), "write", ["-P 7 0 64M"])
    migrate = ["migrate", "130", "n2", "--targetstorage", "faulty"]
    with faulty_storage("/srv/faulty", node=n2, free=16 << 20) as disk:
        assert "No space left on device" in qm(n1, *migrate, check=False)
        assert images(n2, "faulty") == []

        disk.set(free=None, hang="writes")
        with n1.start_process(["qm", *migrate]) as task:
            wait_for(disk.held, timeout=300, what="the target to hang")
            upid = re.search(
                r"^(UPID:\S+:qmigrate:130:\S+) 0$", n1.read_file("/var/log/pve/tasks/active"), re.MULTILINE
            )
            n1.run(["pvesh", "delete", f"/nodes/n1/tasks/{upid[1]}"], timeout=120)
            assert task.wait(120) != 0
        disk.reset()
        wait_for(lambda: images(n2, "faulty") == [], timeout=120, what="the partial volume to be deleted")

        qm(n1, *migrate)
        assert disk.unflushed() == []
        qemu_io(n2, disk_path(n2, 130), "read", ["-P 7 0 64M"])
        qm(n2, "destroy", 130)
