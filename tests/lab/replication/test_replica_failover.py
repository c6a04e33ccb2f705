"""HA with replicas: planned work loses nothing, and unplanned loss is bounded, reported and recoverable."""

import re

import pytest

from lab import wait_for
from lab.guests.ha import FAILOVER_SECONDS, HaCluster
from tests.lab.ha.support_ha import NODE_FAILURE
from tests.lab.replication.support_replication import sh, snapshots, wait_for_replica

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]
PROVOKED = (
    "space of storage|got unexpected replication job error|no recovery node found|will not be recovered on"
    "|is not replicated|qmigrate|qmstart|qmrollback|qmshutdown"
)


@pytest.fixture(scope="module")
def shared_cluster(laboratories, tmp_path_factory):
    with laboratories.cluster(nodes=3, token=None) as lab:
        for node in lab.nodes:  # they only cost time here
            node.systemctl("disable", "--now", "pveproxy", "pvedaemon", "pve-firewall")
        yield HaCluster(lab, tmp_path_factory.mktemp("ha"), storage=False)


@pytest.fixture
def cluster(shared_cluster, allow_warnings):
    allow_warnings(f"{NODE_FAILURE}|{PROVOKED}")
    yield shared_cluster
    for node in shared_cluster.nodes:
        if not node.is_on:
            node.power_on()


def add_vm(cluster, vmid, disk="local:0.0078125", job=""):
    """A managed VM on the first node, whose replica on the second has the byte 1 at its start."""
    n1, n2, _ = cluster.nodes
    sh(n1, f"qm create {vmid} --kvm 0 --memory 32 --vga none --freeze 1 --startup down=1 --virtio0 {disk}")
    sh(n1, f"qm start {vmid}")
    write(n1, vmid, 1)
    sh(n1, f"pvesr create-local-job {vmid}-0 n2 --schedule yearly {job}; ha-manager add vm:{vmid}")
    wait_for_replica(n1, vmid, n2)
    wait_started(cluster, vmid, n1)


def write(node, vmid, byte, size="64k"):
    lines = (f'qemu-io drive-virtio0 "{request}"\n' for request in (f"write -P {byte} 0 {size}", "flush"))
    node.run(["qm", "monitor", str(vmid)], input="".join(lines))


def first_byte(node, volume):
    form = volume.rpartition(".")[2]
    return int(sh(node, f"qemu-io -rU -f {form} -c 'read -v 0 1' $(pvesm path {volume})").split()[1], 16)


def disk(vmid, storage="local"):
    return f"{storage}:{vmid}/vm-{vmid}-disk-0.raw"


def wait_started(cluster, vmid, node):
    cluster.wait_service(
        f"vm:{vmid}", node, timeout=FAILOVER_SECONDS, state="started", node=node.name, running=1
    )


def wait_held(cluster, vmid, reason):
    asked = cluster.nodes[1]
    cluster.wait_service(f"vm:{vmid}", asked, timeout=FAILOVER_SECONDS, state="recovery", node="n1")
    wait_for(
        lambda: reason in cluster.manager_status(asked)["service_status"][f"vm:{vmid}"].get("reason", ""),
        timeout=60,
        period=1,
        what=f"the reason '{reason}'",
        seen=lambda: cluster.describe(asked),
    )


def test_clean_power_off_loses_no_write(cluster):
    n1, n2, _ = cluster.nodes
    for vmid in (100, 101, 102):
        add_vm(cluster, vmid)
        write(n1, vmid, 2)
    add_vm(cluster, 103, "local:0.0078125,format=qcow2")
    sh(n1, "qm snapshot 103 s1")
    add_vm(cluster, 104, "local:0.0078125,format=qcow2")
    sh(n1, "qm snapshot 104 s1; qm snapshot 104 s2")
    n1.run(["qm", "monitor", "104"], input="snapshot_blkdev_internal drive-virtio0 foreign\n")
    sh(n1, "pvesr disable 101-0")
    impact = sh(n1, "pvecm ok-to-stop || true")
    assert "will be replicated once stopped" in impact
    assert "vm:103, vm:104 will LOSE snapshots" in impact
    sh(n1, "systemctl stop pvescheduler; qm stop 102; qm stop 103")
    for vmid in (102, 103):
        cluster.wait_service(f"vm:{vmid}", n1, state="stopped")
    n1.power_off()
    wait_started(cluster, 100, n2)
    assert first_byte(n2, disk(100)) == 2
    assert first_byte(n2, disk(102)) == 2
    wait_held(cluster, 103, "lacks its snapshots")
    wait_held(cluster, 101, "older than its node's shutdown")
    n1.power_on()
    wait_started(cluster, 101, n1)
    assert first_byte(n1, disk(101)) == 2
    wait_for_replica(n2, 100, n1)  # without schedule-now
    assert "vm-100" not in sh(n1, "pvesr lost")
    wait_for_replica(n2, 104, n1)
    sh(n2, "qm delsnapshot 104 s1; pvesr run --id 104-0")
    assert snapshots(n1, "local:104/vm-104-disk-0.qcow2") == ["s2", "foreign"]
    assert "compar" not in sh(n2, "pvesr run --id 104-0 --verbose")
    sh(n1, "ha-manager remove vm:101; ha-manager remove vm:103")


def test_loss_by_a_power_cut_is_bounded_reported_and_recoverable(cluster):
    n1, n2, n3 = cluster.nodes
    running, stopped, limited, changed, undone = 110, 111, 112, 113, 114
    add_vm(cluster, undone, "local:0.0078125,format=qcow2")
    add_vm(cluster, running)
    add_vm(cluster, stopped)
    add_vm(cluster, limited, job="--max_loss 0")
    add_vm(cluster, changed, "local:0.0078125,format=qcow2")
    n1.systemctl("stop", "pvescheduler")  # it would follow each change within seconds
    for vmid in (running, stopped):
        write(n1, vmid, 2)
    sh(n1, f"qm stop {stopped}; qm resize {running} virtio0 +8M; qm snapshot {changed} s1")
    sh(n1, f"qm snapshot {undone} good; qm rollback {undone} good")
    assert "accept-loss" in sh(n1, f"qm set {changed} --virtio1 local:0.01,replicate=0")
    cluster.wait_service(f"vm:{stopped}", n1, state="stopped")
    assert "is online" in sh(n2, f"pvesr accept-loss {limited}-0", fails=True)
    sh(n1, "sync")
    n1.power_cut()

    wait_started(cluster, running, n2)
    assert first_byte(n2, disk(running)) == 1
    assert int(sh(n2, f"stat -c %s $(pvesm path {disk(running)})")) == 16 << 20
    journal = n2.journal("pve-ha-crm") + n3.journal("pve-ha-crm")
    assert re.search(rf"vm:{running}': the replica .* the writes of the last \d+ \w+ are missing", journal)
    wait_held(cluster, stopped, "older than its last stop")
    wait_held(cluster, undone, "rollback")
    wait_held(cluster, limited, "limit of 0 s")
    wait_held(cluster, changed, "its replica lacks")
    assert "are missing" in sh(n2, f"pvesr accept-loss {limited}-0")
    assert "lacks virtio1" in sh(n2, f"pvesr accept-loss {changed}-0", fails=True)
    sh(n2, f"pvesr accept-loss {changed}-0 --without-missing-disks")
    for vmid in (limited, changed):
        wait_started(cluster, vmid, n2)
    assert "unusable" in sh(n2, f"qm listsnapshot {changed}")

    sh(n2, f"pvesr disable {running}-0")
    n1.power_on()
    cluster.wait_service(f"vm:{stopped}", n1, timeout=FAILOVER_SECONDS, state="stopped", node="n1")
    assert first_byte(n1, disk(stopped)) == 2
    wait_for(lambda: first_byte(n2, disk(stopped)) == 2, timeout=180, period=5, what="the run after the stop")
    for vmid in (running, changed):
        sh(n2, f"ha-manager migrate vm:{vmid} n1")
        wait_started(cluster, vmid, n1)
    assert "lost in a failover" in sh(n1, f"qm rollback {changed} s1", fails=True)
    sh(n1, f"qm delsnapshot {changed} s1")
    (lost,) = re.findall(rf"local:{running}/\S+", sh(n1, "pvesr lost"))
    assert (first_byte(n1, disk(running)), first_byte(n1, lost)) == (1, 2)
    assert lost in sh(n1, "pvecm doctor || true")
    assert lost not in sh(n1, f"qm rescan --vmid {running}")
    assert sh(n1, f"pvesr rescue {lost}").strip() == "unused0"
    assert first_byte(n1, re.search(r"unused0: (\S+)", sh(n1, f"qm config {running}"))[1]) == 2


def test_full_storage_keeps_the_replica_and_the_lost_writes(cluster):
    n1, n2, _ = cluster.nodes
    for node, size in ((n1, "40M"), (n2, "16M")):
        sh(node, f"mkdir /mnt/small; mount -t tmpfs -o size={size} none /mnt/small")
    sh(n1, "pvesm add dir small --path /mnt/small --content images --nodes n1,n2")
    volume = disk(120, "small")
    sh(n1, "qm create 120 --virtio0 small:0.03125")
    sh(n1, f"qemu-io -f raw -c 'write -P 1 0 1M' $(pvesm path {volume})")
    sh(n1, "pvesr create-local-job 120-0 n2 --schedule yearly")
    replicated = wait_for_replica(n1, 120, n2)
    sh(n1, f"qemu-io -f raw -c 'write -P 2 0 24M' $(pvesm path {volume})")
    assert "not enough space on storage 'small'" in sh(n1, "pvesr run --id 120-0", fails=True)
    assert (first_byte(n2, volume), wait_for_replica(n1, 120, n2)) == (1, replicated)

    sh(n2, "mv /etc/pve/nodes/n1/qemu-server/120.conf /etc/pve/local/qemu-server/")
    assert "they cannot be kept: not enough space" in sh(n2, "pvesr run --id 120-0", fails=True)
    assert first_byte(n1, volume) == 2
    sh(n1, "mount -o remount,size=100M /mnt/small")
    # The migration fails after its run has overwritten the disk: the VM cannot start on n1
    n2.write_file("/root/only-here", "1")
    sh(n2, "pvesr disable 120-0; qm set 120 --kvm 0 --memory 32 --args '-fw_cfg opt/a,file=/root/only-here'")
    assert "keeping them in" in sh(n2, "qm start 120; qm migrate 120 n1 --online", fails=True)
    (lost,) = re.findall(r"small:\S+", sh(n1, "pvesr lost"))
    assert (first_byte(n1, volume), first_byte(n1, lost)) == (1, 2)


def test_replica_whose_update_fails_halfway_is_withdrawn(cluster):
    n1, n2, _ = cluster.nodes
    sh(n1, "qm create 121 --virtio0 local:0.0078125; pvesr create-local-job 121-0 n2 --schedule yearly")
    wait_for_replica(n1, 121, n2)
    path = sh(n1, f"pvesm path {disk(121)}").strip()
    sh(n1, f"qemu-io -f raw -c 'write -P 2 0 1M' {path}")
    sh(n2, f"mount --bind -o ro {path} {path}")
    assert "cannot be used until a run has succeeded" in sh(n1, "pvesr run --id 121-0", fails=True)
    assert "121" not in sh(n1, "ls /etc/pve/nodes/n2/replicas")
    sh(n2, f"umount {path}")
    sh(n1, "pvesr run --id 121-0")
    wait_for_replica(n1, 121, n2)
    assert first_byte(n2, disk(121)) == 2


def test_ha_starts_a_guest_during_a_long_run(cluster):
    n1, n2, _ = cluster.nodes
    sh(n1, "qm create 130 --kvm 0 --memory 32 --vga none --freeze 1 --virtio0 local:1")
    sh(n1, f"head -c 300M /dev/urandom | dd of=$(pvesm path {disk(130)}) bs=1M conv=notrunc")
    sh(n1, "pvesr create-local-job 130-0 n2 --schedule yearly --rate 1")
    wait_for(lambda: "vm-130" in sh(n2, "pvesm list local"), timeout=180, period=2, what="the first run")
    sh(n1, "pvesr update 130-0 --delete rate; ha-manager add vm:130 --max_restart 0 --max_relocate 0")
    wait_started(cluster, 130, n1)
    write(n1, 130, 7)
    wait_for(
        lambda: "130" in sh(n1, "ls /etc/pve/nodes/n2/replicas || true"),
        timeout=600,
        period=3,
        what="the replica",
    )
    sh(n1, "pvesr run --id 130-0")
    checksum = f"md5sum < $(pvesm path {disk(130)})"
    assert (first_byte(n2, disk(130)), sh(n2, checksum)) == (7, sh(n1, checksum))


def test_run_waits_out_an_sshd_that_drops_logins(cluster):
    n1, n2, _ = cluster.nodes
    sh(n1, "qm create 150 --virtio0 local:0.001; pvesr create-local-job 150-0 n2 --schedule yearly")
    wait_for_replica(n1, 150, n2)
    limit = "/etc/ssh/sshd_config.d/limit.conf"
    sh(n2, f"echo MaxStartups 1 > {limit}; systemctl restart ssh")
    try:  # an unfinished login takes the only place until the run has been refused
        script = """exec 3<> /dev/tcp/n2/22; read -r banner <&3
            pvesr run --id 150-0 3>&- & run=$!
            until grep -q 'with error' /var/log/pve/replicate/150-0; do kill -0 $run; sleep 0.1; done
            exec 3>&-; wait $run"""
        n1.run(["bash", "-ec", script], timeout=300)
    finally:
        sh(n2, f"rm {limit}; systemctl restart ssh")
    assert sh(n1, "pvesr status --guest 150").split()[-2:] == ["0", "OK"]


def test_vm_starts_although_its_replication_record_has_no_space(cluster):
    n1, n2, _ = cluster.nodes
    sh(n1, "qm create 151 --virtio0 local:0.001 --kvm 0 --memory 32 --vga none --freeze 1")
    sh(n1, "pvesr create-local-job 151-0 n2 --schedule yearly")
    wait_for_replica(n1, 151, n2)
    record = "/var/lib/pve-manager/replicas/151"
    sh(n1, f"cp -a {record} kept; mount -t tmpfs -o size=16k none {record}; cp -a kept/. {record}")
    sh(n1, f"cat /dev/zero > {record}/filler || true")
    assert "would start" in sh(n1, "qm start 151 --dry-run")
    sh(n1, f"qm start 151; rm {record}/filler; qm stop 151")
    sh(n1, f"qemu-io -f raw -c 'write -P 7 0 4k' $(pvesm path {disk(151)}); pvesr run --id 151-0")
    assert first_byte(n2, disk(151)) == 7
