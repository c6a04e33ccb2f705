"""Confined VMs on file systems that treat root differently: ext4 with its reserve, and FUSE."""

import pytest

from tests.lab.replication.support_replication import sh
from tests.lab.storage.support_vm_life import prepare

VM = "--memory 32 --kvm 0 --vga none --freeze 1 --scsihw virtio-scsi-pci"


@pytest.fixture(scope="module")
def node(laboratories):
    with laboratories.lab(nodes=1, daemons=False) as lab:
        prepare(lab.nodes[0])
        yield lab.nodes[0]


def test_guest_writes_to_an_ext4_that_has_only_its_reserve_left(node):
    sh(node, "truncate -s 64M /srv/ext4.img; mkfs.ext4 -q -m 25 /srv/ext4.img; mkdir /srv/ext4")
    sh(node, "mount -o loop,noatime,commit=7 /srv/ext4.img /srv/ext4")
    sh(node, "pvesm add dir ext4 --path /srv/ext4 --content images")
    sh(node, f"qm create 100 {VM} --scsi0 ext4:0.008; qm start 100")
    sh(node, "fallocate -l $(df -B1 --output=avail /srv/ext4 | tail -1) /srv/ext4/filler")
    node.run(["qm", "monitor", "100"], input='qemu-io -d scsi0 "write -P 7 0 4M"\nqemu-io -d scsi0 flush\n')
    assert "confined: 1" in sh(node, "qm status 100 --verbose; qm stop 100")
    sh(node, "qemu-io -f raw -c 'read -P 7 0 4M' $(pvesm path ext4:100/vm-100-disk-0.raw)")
    assert {"rw", "noatime", "commit=7"} < {*sh(node, "findmnt -no options /srv/ext4").strip().split(",")}


def test_vm_with_a_file_that_only_root_may_use_runs_as_root_and_says_why(node):
    iso = "/var/lib/vz/template/iso/private.iso"
    sh(node, f"mkdir -p $(dirname {iso}); truncate -s 1M /srv/content {iso}")
    export = f"type=fuse,id=e,node-name=f,mountpoint={iso},allow-other=off"
    content = "file,node-name=f,filename=/srv/content"
    sh(node, f"qemu-storage-daemon --daemonize --blockdev {content} --export {export}")
    sh(node, f"qm create 101 {VM} --ide2 none,media=cdrom; qm start 101")
    refused = node.run(["qm", "set", "101", "--ide2", "local:iso/private.iso,media=cdrom"], check=False)
    assert "refuses every user but root" in refused.stderr
    assert "new ide2" in sh(node, "qm pending 101; qm stop 101")
    assert "runs as root: 'ide2' is on a file system that refuses every user but root" in sh(
        node, "qm start 101"
    )
    sh(node, "qm stop 101")
