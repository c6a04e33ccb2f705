"""``qm remote-migrate`` and ``pct remote-migrate`` between two clusters that are not paired."""

from __future__ import annotations

import json

import pytest

from lab import wait_for
from lab.cluster import wait_writable
from lab.guests.debian_container import ensure_busybox_template
from tests.lab.containers.support_running_containers import BUSYBOX, upload_template
from tests.lab.sites.support_sites import holds, is_running, sh, write

pytestmark = pytest.mark.long

VM = "--kvm 0 --memory 32 --scsi0 local:0.02 --net0 virtio,bridge=lan"
MAPS = "--target-storage data --target-bridge dmz"
FINGERPRINT = "openssl x509 -in /etc/pve/local/pve-ssl.pem -noout -fingerprint -sha256 | cut -d = -f 2"


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.lab(nodes=2) as lab:
        source, target = lab.nodes
        for node, bridge in ((source, "lan"), (target, "dmz")):
            wait_writable(node)
            sh(node, f"ip link add {bridge} type bridge; ip link set {bridge} up")
        sh(source, "pvesm set local --content images,rootdir,vztmpl")
        sh(target, "mkdir /srv/data; pvesm add dir data --path /srv/data --content images,rootdir")
        upload_template(source, ensure_busybox_template(), BUSYBOX)
        yield lab


@pytest.fixture(scope="module")
def endpoint(lab):
    """Of a token with the documented privileges, and no others."""
    target = lab.nodes[1]
    sh(target, "pveum user add mover@pve")
    grants = {
        "/": "Sys.Incoming",
        "/vms": "VM.Allocate",
        "/storage/data": "Datastore.AllocateSpace",
        "/sdn/zones/localnetwork/dmz": "SDN.Use",
    }
    for number, (path, privilege) in enumerate(grants.items()):
        sh(target, f"pveum role add R{number} --privs {privilege}")
        sh(target, f"pveum acl modify {path} --users mover@pve --roles R{number}")
    token = json.loads(sh(target, "pveum user token add mover@pve move --privsep 0 --output-format json"))
    parts = (
        f"apitoken=PVEAPIToken=mover@pve!move={token['value']},fingerprint={sh(target, FINGERPRINT).strip()}"
    )
    return f"'host={target.address()},{parts}'"


def assert_unpaired(*nodes):
    for node in nodes:
        assert not sh(node, "find /etc/pve/sites /etc/pve/priv/sites -name '*.json'")


def test_stopped_vm_arrives_under_a_new_id_and_its_source_stays_locked(lab, endpoint):
    source, target = lab.nodes
    sh(source, f"qm create 100 {VM} --onboot 1 --name mail")
    write(source, 100, "scsi0", 7)
    assert "where it becomes 200" in sh(source, f"qm remote-migrate 100 200 {endpoint} {MAPS} --dry-run")
    sh(source, f"qm remote-migrate 100 200 {endpoint} {MAPS}")

    config = sh(target, "qm config 200")
    assert all(text in config for text in ("data:200/", "bridge=dmz", "onboot: 1", "name: mail"))
    assert "lock" not in config
    assert (holds(target, 200, "scsi0", 7), is_running(target, 200)) == (True, False)
    assert holds(source, 100, "scsi0", 7)
    assert "locked (migrate)" in sh(source, "qm start 100 2>&1 || :")
    assert_unpaired(source, target)
    assert ":8016" not in sh(target, "ss -ltn")
    secret = endpoint.split("=")[4].partition(",")[0]
    for node in lab.nodes:
        assert not sh(node, f"grep -rlF {secret} /var/log /etc/pve/sites /var/lib/pve-manager || :")
        assert secret not in sh(node, "journalctl --no-pager")


def test_running_vm_and_container_move_and_are_deleted_at_the_source(lab, endpoint):
    source, target = lab.nodes
    sh(source, f"qm create 101 {VM}")
    write(source, 101, "scsi0", 8)
    sh(source, "qm start 101")
    assert "use --online" in sh(source, f"qm remote-migrate 101 101 {endpoint} {MAPS}", fails=True)
    sh(source, f"qm remote-migrate 101 101 {endpoint} {MAPS} --online --delete")
    assert "qmpstatus: running" in sh(target, "qm status 101 --verbose")
    assert "qmstart" not in sh(target, "cat /var/log/pve/tasks/index")
    assert holds(target, 101, "scsi0", 8)

    sh(source, f"pct create 102 {BUSYBOX} --rootfs local:0.1 --ostype unmanaged --unprivileged 1")
    sh(source, "pct start 102; pct exec 102 -- sh -c 'echo unflushed > /root/proof'")
    sh(source, f"pct remote-migrate 102 202 {endpoint} {MAPS} --restart --timeout 60 --delete")
    assert sh(target, "pct exec 202 -- cat /root/proof") == "unflushed\n"
    assert not sh(source, "find /etc/pve/nodes /var/lib/vz/images -type f -name '*10[12]*'")
    assert_unpaired(source, target)


def test_refusals_change_nothing(lab, endpoint, allow_warnings):
    allow_warnings("authentication failure")
    source, target = lab.nodes
    sh(source, f"qm create 103 {VM}")
    sh(source, "qm set 103 --scsi1 local:0.01,format=qcow2; qm set 103 --delete scsi1")
    sh(target, "qm create 300")
    wrong_token = endpoint.replace("mover@pve!move=", "mover@pve!move=0")
    for arguments, cause in (
        (f"300 {endpoint} {MAPS}", "choose another VMID"),
        (f"301 {endpoint} {MAPS} --delete", "would destroy what stays behind (unused0)"),
        (f"301 {endpoint} --target-storage local --target-bridge dmz", "Datastore.AllocateSpace"),
        (f"301 {endpoint} --target-storage data --target-bridge 1", "SDN.Use"),
        (f"301 {endpoint.replace(target.address(), source.address())} {MAPS} --dry-run", "of this cluster"),
        (f"301 {wrong_token} {MAPS}", "does not know the API token"),
        (f"301 {endpoint.partition(',fingerprint')[0]}' {MAPS}", "is not trusted"),
    ):
        assert cause in sh(source, f"qm remote-migrate 103 {arguments}", fails=True)
    assert "301" not in sh(target, "qm list")
    assert_unpaired(source, target)


def test_interrupted_migration_leaves_the_vm_running_and_can_be_repeated(lab, endpoint, allow_warnings):
    source, target = lab.nodes
    allow_warnings("qmigrate")
    sh(source, f"qm create 104 {VM}")
    sh(source, "dd if=/dev/urandom of=$(pvesm path local:104/vm-104-disk-0.raw) bs=1M count=8 conv=notrunc")
    sh(source, "qm start 104")
    pid, command = (
        source.read_file("/run/qemu-server/104.pid"),
        f"qm remote-migrate 104 104 {endpoint} {MAPS}",
    )

    def interrupt(signal):
        with source.start_process(["sh", "-c", f"{command} --online --delete --bwlimit 100"]) as task:
            wait_for(lambda: "vm-104" in sh(target, "pvesm list data"), timeout=60, what="the copy to begin")
            worker = sh(source, "grep -m1 ':qmigrate:104:' /var/log/pve/tasks/active").split(":")[2]
            sh(source, f"kill -{signal} {int(worker, 16)}")
            assert task.wait(180) != 0

    interrupt("TERM")
    assert_unpaired(source, target)
    assert "104" not in sh(target, "qm list; pvesm list data")

    interrupt("KILL")
    wait_for(lambda: "no other site" in sh(source, "pvesr site status || :"), timeout=150, what="the cleanup")
    assert source.read_file("/run/qemu-server/104.pid") == pid
    assert "choose another VMID" in sh(source, f"{command} --online", fails=True)
    sh(target, "qm destroy 104")
    sh(source, f"{command} --online")
    assert is_running(target, 104)
    assert_unpaired(source, target)


def test_disk_of_odd_size_moves_live_while_a_site_is_invited_and_removed(lab, endpoint):
    source, target = lab.nodes
    disk = "/var/lib/vz/images/105/vm-105-disk-0.raw"
    sh(source, f"mkdir $(dirname {disk}); head -c {(2 << 20) + 512} /dev/urandom > {disk}")
    sh(source, "qm create 105 --kvm 0 --memory 32 --scsi0 local:105/vm-105-disk-0.raw --start 1")
    command = f"qm remote-migrate 105 105 {endpoint} {MAPS} --online --bwlimit 100 2>&1"
    with source.start_process(["sh", "-c", command]) as task:
        wait_for(lambda: "vm-105" in sh(target, "pvesm list data"), timeout=60, what="the copy to begin")
        for node in lab.nodes:
            link = sh(node, "pgrep -f '[s]ites.link.process'")
            sh(node, "pvesr site invite third")
            assert "*:8016" in sh(node, "ss -tln")
            sh(node, "pvesr site remove third")
            wait_for(lambda node=node: "*:8016" not in sh(node, "ss -tln"), timeout=30, what="a closed port")
            assert sh(node, "pgrep -f '[s]ites.link.process'") == link
        assert task.wait(300) == 0, task.stdout.read()
    assert is_running(target, 105)
    digest = f"head -c {(2 << 20) + 512} $(pvesm path {{}}:105/vm-105-disk-0.raw) | sha256sum"
    assert sh(source, digest.format("local")) == sh(target, digest.format("data"))
