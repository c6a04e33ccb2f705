"""Runs the cases of `support_node_vm_life` inside a node, all in one process."""

import ast
import base64
import subprocess
from pathlib import Path

from lab.cluster import wait_mounted
from lab.storage.ceph import ADMIN_KEYRING, ExternalCeph
from tests.lab.storage.support_contract import Contract
from tests.lab.storage.support_lvm import speed_up
from tests.support.samba import SAMBA

_SOURCE = Path(__file__).with_name("support_node_vm_life.py").read_text()
CASES = [
    node.name for node in ast.parse(_SOURCE).body if isinstance(node, ast.FunctionDef) and node.decorator_list
]


class VmLife(Contract):
    """``kind``: a key of ``ABILITIES``."""

    def __init__(self, node, storage, kind):
        super().__init__(node, storage)
        argv = ["/opt/quorate/.venv/bin/python", "-c", _SOURCE, storage, kind]
        self._start = lambda: node.start_process(argv)


def prepare(node):
    """Start the daemons that VMs need on a node without any, and add the storage ``files``."""
    node.systemctl("unmask", "pve-cluster", "qmeventd")
    node.systemctl("start", "pve-cluster", "qmeventd")
    wait_mounted(node)
    node.run(["mkdir", "-p", f"/etc/pve/nodes/{node.name}/qemu-server", "/etc/pve/priv/lock"])
    node.run(["pvesm", "add", "dir", "files", "--path", "/srv/files", "--content", "images"])


def install_swtpm(node):
    """Copy the machine's swtpm, with its libraries, to a node of the same Debian release."""
    script = """
        programs=$(dpkg -L swtpm swtpm-tools | grep -E '^/(usr/bin|etc)/.'; echo /usr/bin/certtool)
        libraries=$(ldd $programs 2>/dev/null | awk '$2 == "=>" {sub("^/lib/", "/usr/lib/", $3); print $3}')
        printf '%s\\n' $programs $libraries | sort -u | grep -vE '/lib(c|m|glib-2.0|crypto)\\.so' |
            tar -czh --files-from - 2>/dev/null
    """
    archive = subprocess.run(["sh", "-ec", script], check=True, capture_output=True).stdout
    unpack = "base64 -d | tar -xz --skip-old-files -C /; mkdir -p /var/lib/swtpm-localca"
    node.run(["sh", "-ec", unpack], input=base64.b64encode(archive).decode(), timeout=120)


def add_rbd(node, name="rbd", *options):
    ceph = ExternalCeph(node).create()
    node.run(["pvesm", "add", "rbd", name, "--monhost", ceph.monhost, "--keyring", ADMIN_KEYRING, *options])


def add_local_storages(node):
    """Add the storages ``lvmthin``, ``lvm`` (shared) and ``btrfs`` on partitions of the spare disk."""
    speed_up(node)
    script = f"""
        printf ',2G\\n,2G\\n,2G\\n' | sfdisk -q {node.spare_disk}; udevadm settle
        vgcreate thin {node.spare_disk}1; vgcreate thick {node.spare_disk}2
        lvcreate --type thin-pool -L 1G -n data thin
        pvesm add lvmthin lvmthin --vgname thin --thinpool data
        pvesm add lvm lvm --vgname thick --shared 1
        mkfs.btrfs -q {node.spare_disk}3; mkdir /srv/btrfs; mount {node.spare_disk}3 /srv/btrfs
        pvesm add btrfs btrfs --path /srv/btrfs --content images
    """
    node.run(["sh", "-ec", script], timeout=120)


def add_zfs(node):
    node.run(["sh", "-ec", f"modprobe zfs; zpool create tank {node.spare_disk}"], timeout=120)
    node.run(["pvesm", "add", "zfspool", "zfspool", "--pool", "tank", "--sparse", "1"])


def add_zfs_directory(node):
    """Add the directory ``zfsdir`` on a dataset. As with a root on ZFS, scratch files are in one too."""
    script = """
        zfs create tank/files; zfs create -o mountpoint=/var/tmp tank/scratch; chmod 1777 /var/tmp
        pvesm add dir zfsdir --path /tank/files --content images
    """
    node.run(["sh", "-ec", script], timeout=120)


def add_shares(node):
    """Let a node with Samba serve itself ``cifs``, ``nfs``, and ``squashed`` with root_squash."""
    node.write_file("/etc/samba/smb.conf", SAMBA.format(place="/srv/samba"))
    script = f"""
        mkdir -p /srv/nfs /srv/squashed /srv/samba/open; chown nobody /srv/squashed
        echo '/srv/nfs *(rw,no_root_squash,no_subtree_check)' > /etc/exports
        echo '/srv/squashed *(rw,root_squash,no_subtree_check)' >> /etc/exports
        printf '[nfsd]\\ngrace-time=10\\n' > /etc/nfs.conf
        systemctl start nfs-server; systemctl restart smbd
        for name in nfs squashed; do
            pvesm add nfs $name --server {node.address()} --export /srv/$name --options vers=4.2 \\
                --content images
        done
        pvesm add cifs cifs --server {node.address()} --share open --content images
    """
    node.run(["sh", "-ec", script], timeout=120)
