"""The scheduler's replication service: unchanged guests, shared workers, and a target that hangs."""

import json

import pytest

from lab import wait_for
from lab.guests.debian_container import ensure_busybox_template
from lab.storage.btrfs import mount_btrfs
from tests.lab.containers.support_running_containers import BUSYBOX, Ct, upload_template
from tests.lab.replication.support_replication import is_confirmed, run_until_confirmed, sh, wait_for_replica

pytestmark = pytest.mark.timeout(1800)
DISKS = {100: "local:0.1", 101: "local:0.1,format=qcow2", 102: "btrfs:0.1"}
EVERY_5_S = "'*:*:0/5'"


@pytest.fixture(scope="module")
def nodes(laboratories):
    with laboratories.cluster(nodes=3, token=None) as lab:
        first, second, _ = lab.nodes
        for node in (first, second):
            mount_btrfs(node, "/mnt/btrfs")
        sh(first, "pvesm add btrfs btrfs --path /mnt/btrfs --content images,rootdir --nodes n1,n2")
        for vmid, disk in DISKS.items():
            sh(first, f"qm create {vmid} --kvm 0 --memory 32 --vga none --freeze 1 --virtio0 {disk}")
            sh(first, f"qm start {vmid}; pvesr create-local-job {vmid}-0 n2 --schedule yearly")
        for vmid in DISKS:
            wait_for_replica(first, vmid, second)
        yield lab.nodes


def write(node, vmid, pattern):
    for command in (f"write -P {pattern} 0 4k", "flush"):
        sh(node, f"""echo 'qemu-io drive-virtio0 "{command}"' | qm monitor {vmid}""")


def replica_time(node, job):
    return json.loads(sh(node, f"pvesh get /cluster/replication/{job} --output-format json"))["replica_time"]


def wait_for_newer(node, job, than):
    return wait_for(
        lambda: (time := replica_time(node, job)) > than and time,
        timeout=60,
        period=1,
        slowness=node.slowness,
        what=f"a newer replica of {job}",
        seen=lambda: sh(node, "journalctl -u pvescheduler -n 20"),
    )


def now(node):
    return int(sh(node, "date +%s"))


@pytest.mark.parametrize("vmid", DISKS)
def test_only_an_unchanged_guest_with_an_intact_replica_is_confirmed(nodes, vmid):
    source, target, _ = nodes
    job = f"{vmid}-0"
    image = sh(source, f"pvesm path $(qm config {vmid} | sed -n 's/^virtio0: \\([^,]*\\).*/\\1/p')").strip()
    changes = (
        lambda: write(source, vmid, 1),
        lambda: sh(source, f"qm set {vmid} --description other"),
        lambda: sh(target, f"printf x | dd of={image} bs=1 seek=900000 conv=notrunc,fsync"),
    )
    for number, change in enumerate(changes):
        run_until_confirmed(source, job)
        change()
        assert not is_confirmed(source, job), number
    run_until_confirmed(source, job)
    write(source, vmid, 2)
    sh(source, f"qm stop {vmid}; qm start {vmid}")
    assert not is_confirmed(source, job)


def test_replica_of_an_idle_guest_stays_current_without_runs_and_beside_a_hanging_target(nodes):
    source, target, third = nodes
    sh(source, "qm create 103 --virtio0 local:0.1; pvesr create-local-job 103-0 n3 --schedule " + EVERY_5_S)
    wait_for_replica(source, 103, third)
    sh(source, f"pvesr update 100-0 --schedule {EVERY_5_S}")
    time = wait_for_newer(third, "100-0", now(source))
    record = target.read_file("/etc/pve/nodes/n2/replicas/100")
    wait_for_newer(third, "100-0", wait_for_newer(third, "100-0", time))
    assert target.read_file("/etc/pve/nodes/n2/replicas/100") == record
    assert "no run needed" in sh(source, "pvesr log 100-0")

    sh(third, "pkill -STOP -f '^sshd.*root'")
    try:
        stopped = now(source)
        write(source, 100, 0x41)
        wait_for_newer(target, "100-0", wait_for_newer(target, "100-0", now(source)))
        assert sh(target, "head -c 4 /var/lib/vz/images/100/vm-100-disk-0.raw") == "AAAA"
        assert replica_time(target, "103-0") <= stopped
    finally:
        sh(third, "pkill -CONT -f '^sshd.*root'")
    wait_for_newer(target, "103-0", now(source))


@pytest.mark.parametrize("size", ["0", "0.0625"], ids=["subvolume", "image"])
def test_idle_container_on_btrfs_is_confirmed_until_it_writes(nodes, size):
    source, target, _ = nodes
    upload_template(source, ensure_busybox_template(), BUSYBOX)
    ct = Ct(source, 200 + len(size))
    ct.create("--unprivileged", "1", rootfs=f"btrfs:{size}").pct("start")
    sh(source, f"pvesr create-local-job {ct.vmid}-0 n2 --schedule yearly")
    wait_for_replica(source, ct.vmid, target)
    for change in ("echo one > /file", "printf x 1<> /file"):
        run_until_confirmed(source, f"{ct.vmid}-0")
        sh(source, "sleep 6")  # ext4's multi-mount protection writes every 5 s
        assert is_confirmed(source, f"{ct.vmid}-0")
        ct.sh(change)
        assert not is_confirmed(source, f"{ct.vmid}-0")
