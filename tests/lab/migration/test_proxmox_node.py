"""Guests move to and from n2, whose commands are stand-ins for Proxmox VE's. Also runs the guide."""

import json

import pytest

from lab import wait_for
from lab.storage.btrfs import mount_btrfs
from tests.lab.containers.support_running_containers import Ct, prepare_node
from tests.lab.guide import PAGES, perform, read_guide
from tests.lab.ha.support_ha import NODE_FAILURE
from tests.lab.ha.support_health import sh
from tests.lab.migration.support_proxmox import disguise
from tests.support.cluster.proxmox_files import OPERATIONS, rewritten

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

HOLD_SYNC = """printf '#!/bin/sh\\nwhile test -e /run/hold-sync; do touch /run/held; sleep 0.1; done\\n' \
    > /usr/local/sbin/sync; chmod +x /usr/local/sbin/sync"""
VM = "--kvm 0 --memory 32 --vga none --scsi0 local:0.01 --scsi1 local:0.01,format=qcow2"
IMAGES = "cd /var/lib/vz/images; find . -mindepth 2 -maxdepth 2 | sort"
SUMS = "cd /var/lib/vz/images/100; md5sum vm-100-disk-0.raw vm-100-disk-1.qcow2"
JOB = r"printf 'local: 100-0\n\ttarget n2\n\tdisable 1\n' > /etc/pve/replication.cfg"  # pvesr refuses it
PROVOKED = f"{NODE_FAILURE}|:(qmigrate|vzmigrate|qmstart|vzstart):|only a job on ZFS"


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.cluster(nodes=2, token=None) as lab:
        n1, n2 = lab.nodes
        for node in lab.nodes:
            prepare_node(node)
        sh(n1, "pvesm set local --content images,rootdir,vztmpl")
        disguise(n2)
        sh(n2, HOLD_SYNC)
        yield lab


@pytest.fixture(autouse=True)
def _no_guests(lab, allow_warnings):
    allow_warnings(PROVOKED)
    yield
    for node in lab.nodes:
        assert sh(node, "find /var/lib -maxdepth 3 -name '*.outgoing' -o -name 'quorate-import*'") == ""
        sh(node, "rm -f /run/hold-* /run/held; /usr/bin/qm stop 100 --skiplock 1 || true")
        Ct(node, 200).node.run(["/usr/bin/pct", "stop", "200", "--skiplock", "1"], check=False)
        sh(node, "rm -rf /etc/pve/local/lxc/* /etc/pve/local/qemu-server/* /var/lib/vz/images/*")


def create_vm(node, more=""):
    sh(node, f"qm create 100 {VM} {more}")
    for disk in ("0.raw", "1.qcow2"):
        sh(node, f"qemu-io -f {disk[2:]} -c 'write -P 7 1M 3M' /var/lib/vz/images/100/vm-100-disk-{disk}")


def create_ct(node):
    ct = Ct(node, 200).create("--mp0", "local:0,mp=/data", "--start", "1")
    ct.sh("echo root > /file; echo data > /data/file")
    return ct


def test_guide(lab):
    n1, n2 = lab.nodes
    create_vm(n1)
    sums = sh(n1, SUMS)
    create_ct(n1)
    sh(
        n1,
        "echo machine: pc-q35-11.0 > /etc/pve/nodes/n2/qemu-server/300.conf",
    )
    list(perform(lab, read_guide(PAGES / "from-proxmox-ve.md")))
    assert sh(n2, SUMS) == sums
    assert Ct(n2, 200).sh("cat /file /data/file") == "root\ndata"
    assert "lock:" not in sh(n2, "cat /etc/pve/local/*/[12]00.conf")
    assert sh(n1, IMAGES) == ""


def test_snapshots_move_and_volumes_of_the_same_name_stay(lab):
    n1, n2 = lab.nodes
    sh(n1, "qm create 100 --scsi0 local:0.01,format=qcow2 --ide2 local:cloudinit; qm snapshot 100 old")
    sh(n2, "mkdir -p /var/lib/vz/images/100; echo theirs > /var/lib/vz/images/100/vm-100-disk-0.qcow2")
    assert "go through SSH" in sh(n1, "qm migrate 100 n2 --migration_type tls")
    assert (
        sh(n2, "grep -c 'scsi0: local:100/vm-100-disk-10.qcow2' /etc/pve/local/qemu-server/100.conf") == "2\n"
    )
    assert " old " in sh(n2, "qemu-img snapshot -l /var/lib/vz/images/100/vm-100-disk-10.qcow2")
    assert sh(n2, "cat /var/lib/vz/images/100/vm-100-disk-0.qcow2") == "theirs\n"


def test_btrfs_volume_moves_with_its_snapshot(lab):
    n1, n2 = lab.nodes
    for node in lab.nodes:
        mount_btrfs(node, "/mnt/btrfs")
    disk, listing = (
        "/mnt/btrfs/images/100/vm-100-disk-0",
        "find /mnt/btrfs -name '*.raw' | sort | xargs -r md5sum",
    )
    sh(n1, "pvesm add btrfs btrfs --path /mnt/btrfs --content images; qm create 100 --scsi0 btrfs:0.01")
    sh(n1, f"qemu-io -f raw -c 'write -P 7 1M 3M' {disk}/disk.raw; qm snapshot 100 old")
    sh(n1, f"qemu-io -f raw -c 'write -P 8 2M 3M' {disk}/disk.raw")
    sums = sh(n1, listing)
    assert f"{disk}@old" in sums
    assert "as btrfs" in sh(n1, "qm migrate 100 n2")
    assert (sh(n1, listing), sh(n2, listing)) == ("", sums)


def test_migrateall_moves_a_stopped_vm_and_restarts_a_container(lab):
    n1, n2 = lab.nodes
    create_vm(n1)
    sums = sh(n1, SUMS)
    create_ct(n1)
    sh(n1, "pvenode migrateall n2 --maxworkers 1")
    assert (sh(n1, IMAGES), sh(n2, SUMS)) == ("", sums)
    assert Ct(n2, 200).sh("cat /file /data/file") == "root\ndata"


def test_container_keeps_running_if_the_target_lacks_its_bridge(lab):
    n1 = lab.nodes[0]
    create_ct(n1)
    sh(n1, "ip link add only1 type bridge; pct set 200 --net1 name=eth1,bridge=only1")
    init = Ct(n1, 200).init()
    assert "bridge 'only1' does not exist" in sh(n1, "pct migrate 200 n2 --restart", fails=True)
    assert Ct(n1, 200).init() == init != ""


def test_drive_option_that_only_quorate_has_is_refused(lab):
    n1 = lab.nodes[0]
    sh(n1, "qm create 100 --virtio0 local:0.001,ssd=1")
    assert "would drop the drive 'virtio0'" in sh(n1, "qm migrate 100 n2", fails=True)


def test_refusals_come_before_anything_is_stopped(lab):
    n1, n2 = lab.nodes
    create_vm(n1, "--layout legacy")
    sh(n1, f"qm start 100; {JOB}")
    sh(n2, ": > /run/stand-in.log")
    assert "use 'qm migrate 100 n2 --restart'" in sh(
        n1, "qm migrate 100 n2 --online --with-local-disks", fails=True
    )
    said = sh(n1, "qm migrate 100 n2 --restart", fails=True)
    assert ("--delete layout,meta" in said, "pvesr delete 100-0" in said, "shutdown" in said) == (
        True,
        True,
        False,
    )
    sh(n1, "pvesr delete 100-0 --force 1; qm stop 100; qm set 100 --delete layout,meta; qm start 100")
    # It has no operating system that could shut down, and is not killed
    assert "may still do so" in sh(n1, "qm migrate 100 n2 --restart --timeout 1", fails=True)
    assert (
        sh(n1, "qm status 100; grep -c lock: /etc/pve/local/qemu-server/100.conf || true")
        == "status: running\n0\n"
    )
    assert n2.read_file("/run/stand-in.log") == ""


def test_restart_moves_a_running_vm(lab):
    n1, n2 = lab.nodes
    create_vm(n1)
    sums = sh(n1, f"{SUMS}; qm start 100")
    upid = start_task(n1, "qemu/100", "--restart 1")
    wait_for(lambda: "shutdown VM 100" in sh(n1, f"pvenode task log {upid}"), timeout=60, what="the shutdown")
    sh(n1, "kill $(cat /run/qemu-server/100.pid)")  # as the guest's power-off would
    wait_settled(n1, 100)
    assert sh(n2, f"{SUMS}; /usr/bin/qm status 100") == f"{sums}status: running\n"


def start_task(node, guest, options=""):
    sh(node, f"systemd-run -p KillMode=process pvesh create /nodes/n1/{guest}/migrate --target n2 {options}")
    listing = "pvenode task list --source active --output-format json"
    return wait_for(
        lambda: next(
            (task["upid"] for task in json.loads(sh(node, listing)) if "migrate" in task["type"]), ""
        ),
        timeout=60,
        what="the task",
    )


def wait_settled(node, vmid):
    busy = f"test ! -e /var/lib/pve-manager/migrations/{vmid}.outgoing || echo busy"
    wait_for(lambda: not sh(node, busy), timeout=400, period=1, what="the end of the migration")


@pytest.mark.parametrize("step", ["import", "imported", "sync", "unlock", "start"])
@pytest.mark.parametrize("fault", ["kill", "cut"])
def test_interrupted_restart_leaves_one_running_container_and_no_copy(lab, step, fault):
    n1, n2 = lab.nodes
    ct = Ct(n1, 200).create("--mp0", "local:0.02,mp=/data", "--start", "1")
    ct.sh("echo root > /file; echo data > /data/file")
    volumes = sh(n1, IMAGES)
    sh(n2, f"touch /run/hold-{step}")
    upid = start_task(n1, "lxc/200", "--restart 1")
    wait_for(lambda: sh(n2, "ls /run/held 2>/dev/null || true"), timeout=120, what=f"the step {step}")
    if fault == "kill":
        sh(n1, f"kill -9 {int(upid.split(':')[2], 16)}")
    else:
        sh(n1, "ss -K dport 22")
        sh(n2, "ss -K sport 22; ! ss -Htn state established sport 22 | grep .")
    sh(n2, f"rm /run/hold-{step}")
    wait_settled(n1, 200)
    owner, other = (n2, n1) if step in ("unlock", "start") else (n1, n2)
    assert Ct(owner, 200).sh("cat /file /data/file") == "root\ndata"
    assert "lock:" not in Ct(owner, 200).config()
    assert (sh(owner, IMAGES), sh(other, IMAGES), Ct(other, 200).init()) == (volumes, "", "")


@pytest.mark.parametrize("step", ["unlock", "start"])
def test_task_stopped_while_ssh_connects_still_starts_the_moved_guest(lab, step):
    n1, n2 = lab.nodes
    create_ct(n1)
    slow_ssh = (
        f"#!/bin/sh\ncase $* in *'pct {step}'*) mkdir /run/held-{step} 2>/dev/null && exec sleep 300;; esac\n"
        'exec /usr/bin/ssh.real "$@"\n'
    )
    sh(n1, "mv /usr/bin/ssh /usr/bin/ssh.real")
    try:
        n1.write_file("/usr/bin/ssh", slow_ssh)
        sh(n1, "chmod 755 /usr/bin/ssh")
        upid = start_task(n1, "lxc/200", "--restart 1")
        wait_for(lambda: sh(n1, f"ls -d /run/held-{step} 2>/dev/null || true"), timeout=120, what="ssh")
        sh(n1, f"pvesh delete /nodes/n1/tasks/{upid}")
        wait_settled(n1, 200)
    finally:
        sh(n1, "mv /usr/bin/ssh.real /usr/bin/ssh")
    assert Ct(n2, 200).sh("cat /file /data/file") == "root\ndata"


def test_stream_that_ends_early_is_not_taken_for_a_copy(lab):
    n1, n2 = lab.nodes
    create_vm(n1)
    sums = sh(n1, SUMS)
    sh(n2, "touch /run/hold-import")
    start_task(n1, "qemu/100")
    wait_for(lambda: sh(n2, "ls /run/held 2>/dev/null || true"), timeout=120, what="the import")
    sh(n1, "pkill -9 -f 'export local:100/vm-100-disk-[1]'")
    sh(n2, "rm /run/hold-import")
    wait_settled(n1, 100)
    assert (sh(n1, SUMS), sh(n2, IMAGES)) == (sums, "")
    assert "lock:" not in sh(n1, "qm config 100")


def test_import_that_hides_an_error_of_tar_is_not_taken_for_a_copy(lab):
    n1, n2 = lab.nodes
    Ct(n1, 200).create("--mp0", "local:0,mp=/data")
    images = "/var/lib/vz/images/200"
    sums = sh(n1, f"cd {images}/subvol*; head -c 9M /dev/urandom > big; md5sum big")
    room = int(sh(n1, f"stat -c %s {images}/*.raw")) + (1 << 20)
    sh(n2, f"mkdir {images}; mount -t tmpfs -o size={room} small {images}")
    try:
        assert "tar: " in sh(n1, "pct migrate 200 n2", fails=True)
        assert (sh(n1, f"cd {images}/subvol*; md5sum big"), sh(n2, IMAGES)) == (sums, "")
    finally:
        sh(n2, f"umount {images}")


def test_move_names_the_backup_jobs_that_it_ends(lab):
    n1, _ = lab.nodes
    section = "\nrestic: off\n\trepository /root/off\n\tcontent backup\n\tdisable"  # the lab has no restic
    sh(n1, f"qm create 100; echo '{section}' >> /etc/pve/storage.cfg")
    for name in ("off", "local"):
        job = f"vzdump: to-{name}\n\tschedule 2090-01-01\n\tall 1\n\tstorage {name}\n"
        sh(n1, f"echo '{job}' >> /etc/pve/jobs.cfg")
    said = sh(n1, "qm migrate 100 n2; rm /etc/pve/jobs.cfg")
    assert ("job 'to-off' will not save" in said, "to-local" in said) == (True, False)


def test_own_settings_survive_rewrites_by_proxmox(lab):
    n1, n2 = lab.nodes
    sh(n1, "pvesh set /cluster/options --ha shutdown_policy=migrate,freeze-timeout=15 --migration tls")
    sh(n1, "pvesh create /cluster/backup --id jj --schedule 2090-01-01 --all --maxfiles 30 --cluster-config")
    n1.write_file("/etc/pve/replication.cfg", "local: 900-0\n\ttarget n2\n\tdisable 1\n\tmax_loss 60\n")
    section = "\nrestic: kept\n\trepository /root/kept\n\tdisable\n\tprune-backups keep-last=9"
    sh(n1, f"echo '{section}' >> /etc/pve/storage.cfg")
    inline = "cd /etc/pve; grep -E 'restic|max_loss|quorate' storage.cfg replication.cfg jobs.cfg || true"
    wait_for(lambda: not sh(n2, inline), timeout=60, what="the scheduler to move the edited settings")
    for path in OPERATIONS:
        n2.write_file(f"/etc/pve/{path}", rewritten(path, n2.read_file(f"/etc/pve/{path}")))
    assert n2.read_file("/etc/pve/datacenter.cfg") == "ha: shutdown_policy=migrate\nmigration: secure\n"

    def get(path):
        return json.loads(sh(n1, f"pvesh get {path} --output-format json"))

    options, job = get("/cluster/options"), get("/cluster/backup/jj")
    assert (options["ha"]["freeze-timeout"], options["migration"]["type"]) == ("15", "tls")
    assert (job["cluster-config"], int(job["prune-backups"]["keep-last"])) == (1, 30)
    assert get("/cluster/replication/900-0")["max_loss"] == 60
    assert get("/storage/kept")["prune-backups"] == "keep-last=9"
    assert "kept" in sh(n1, "pvesm status")
    assert "version" in get("/nodes/n2/version")
    fresh = "from quorate.node.host import Host; assert b'tls' in Host().cfs.read_fresh('datacenter.cfg')"
    n1.python(fresh)

    sh(n1, "pvesh set /cluster/options --delete ha,migration; pvesh delete /cluster/backup/jj")
    sh(n1, "pvesm remove kept; pvesr delete 900-0 --force 1")
    assert not sh(n1, "grep -shE 'kept|tls|cluster-config|max_loss' /etc/pve/*.cfg* || true")


@pytest.mark.parametrize("place", ["10.77.0.1", "10.77.0.0/24"])
def test_insecure_import_arrives(lab, place):
    """As Proxmox VE's source does it."""
    n1, n2 = lab.nodes
    volume = "local:100/vm-100-disk-0.raw raw+size"
    script = f"""/usr/bin/pvesm alloc local 100 vm-100-disk-0.raw 4M
        head -c 4M /dev/urandom > /var/lib/vz/images/100/vm-100-disk-0.raw
        ssh -o StrictHostKeyChecking=no {n1.address()} pvesm import {volume} tcp://{place} | {{
            read address; read port; /usr/bin/pvesm export {volume} - > /dev/tcp/$address/$port; cat; }}"""
    assert "successfully imported 'local:100/vm-100-disk-0.raw'" in sh(n2, script)
    assert sh(n1, "md5sum /var/lib/vz/images/100/*") == sh(n2, "md5sum /var/lib/vz/images/100/*")


def test_ha_relocates_a_vm_and_a_container(lab):
    """The last test, since HA stays active."""
    n1, n2 = lab.nodes
    create_vm(n1, "--startup down=1")
    sums = sh(n1, SUMS)
    create_ct(n1)
    sh(n1, "qm start 100; ha-manager add vm:100 --force 1; ha-manager add ct:200")
    sh(n2, ": > /run/stand-in.log")

    def wait_started(node):
        wait_for(
            lambda: sh(n1, "ha-manager status").count(f"({node.name}, started)") == 2,
            timeout=300,
            period=2,
            what=f"both guests on {node.name}",
            seen=lambda: sh(n1, "ha-manager status"),
        )

    wait_started(n1)
    pid = sh(n1, f"{JOB}; cat /run/qemu-server/100.pid")
    assert "only a job on ZFS" in sh(n1, "ha-manager relocate vm:100 n2 --wait", fails=True)
    wait_started(n1)
    assert sh(n1, "pvesr delete 100-0 --force 1 &>/dev/null; cat /run/qemu-server/100.pid") == pid
    sh(n1, "qm set 100 --startup down=120; ha-manager relocate vm:100 n2")
    asked = "grep -rqs 'shutting down guest 100' /var/log/pve/tasks"
    sh(n1, f"until {asked}; do sleep 1; done; sleep 2; kill {pid}")  # the VM ignores its power button
    sh(n1, "ha-manager relocate ct:200 n2 --wait")
    wait_started(n2)
    assert n2.read_file("/run/stand-in.log").count("pvesm import") == 4
    assert (sh(n1, IMAGES), sh(n2, f"{SUMS}; /usr/bin/qm status 100")) == ("", f"{sums}status: running\n")
    assert Ct(n2, 200).sh("cat /file /data/file") == "root\ndata"
    sh(n1, "ha-manager remove vm:100; ha-manager remove ct:200")
    wait_for(lambda: "service" not in sh(n1, "ha-manager status"), timeout=120, what="HA to release them")
