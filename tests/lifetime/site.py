"""The lab of a run: its storages, its fence devices, and the agent on each node."""

import json
import subprocess
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path

from lab import Lab
from lab.bmc import add_fence_devices
from lab.cluster import form_cluster
from lab.debian_container import ensure_busybox_template
from lab.shared import share
from tests.lab.support_lvm import speed_up
from tests.lab.support_running_containers import upload_template
from tests.lifetime import node_agent
from tests.lifetime.operations import ROM, TEMPLATE

STORAGES = {
    "shared": ("dir", "btrfs", "shared"),
    "uml": ("dir", "btrfs", "thin"),
    "qemu": ("dir", "btrfs", "thin", "zfs", "shared"),
}
"""For guests' disks, by the nodes' kernel. A directory that User-Mode Linux shares has no O_DIRECT."""
COMMAND_SECONDS = 600
AGENT = ("python3", "-IS", "/root/lifetime_agent.py")
_FILE_SYSTEMS = {"dir": "mkfs.ext4 -q -m 0", "btrfs": "mkfs.btrfs -q"}
_DEFINITIONS = {
    "dir": "dir dir --path /mnt/dir --content images,rootdir",
    "btrfs": "btrfs btrfs --path /mnt/btrfs --content images,rootdir",
    "thin": "lvmthin thin --vgname local --thinpool data --content images,rootdir",
    "zfs": "zfspool zfs --pool tank --sparse 1 --content images,rootdir",
    "shared": "dir shared --path /mnt/shared --shared 1 --content images,rootdir,backup",
}
_BOOT_UNIT = """[Unit]
Before=pve-cluster.service
[Service]
Type=oneshot
TimeoutStartSec=600
ExecStart=/bin/sh -ec '{}'
[Install]
WantedBy=multi-user.target
"""
_NO_REAL_TIME = "[Service]\nExecStartPost=/usr/bin/chrt --all-tasks --other --pid 0 $MAINPID\n"
"""With the RT_GROUP_SCHED of User-Mode Linux, a real-time process keeps containers from starting."""
_FILL = {
    "thin": "lvcreate -n filler -V 1G -T local/data;"
    " free=$(lvs --noheadings -o data_percent local/data | awk '{print int((100 - $1) * 2.56 * 16) - 2}');"
    " dd if=/dev/zero of=/dev/local/filler bs=64k count=$free conv=fsync",
    "zfs": "zfs set quota=$(($(zfs get -Hpo value used tank) + 131072)) tank",
}
_FREE = {"thin": "lvremove -y local/filler", "zfs": "zfs set quota=none tank"}


def sh(node, script, *, check=True):
    return node.run(["bash", "-ec", f"exec 2>&1; {script}"], check=check, timeout=COMMAND_SECONDS)


def ask(node, *words):
    return json.loads(node.run([*AGENT, *words], timeout=120).stdout)


def fill(node, storage):
    grow = f"while fallocate -l $size $(mktemp /mnt/{storage}/filler.XXXXXX); do :; done"
    sh(node, _FILL.get(storage, f"for size in 64M 1M 16K; do {grow}; done"))


def free(node, storage):
    sh(node, _FREE.get(storage, f"rm -f /mnt/{storage}/filler.*; sync -f /mnt/{storage}"))


@contextmanager
def prepared_lab(kernel, **options):
    """Yield a cluster of three nodes with the storages of `STORAGES`, which survive power cuts."""
    with ExitStack() as stack:
        directory = Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="quorate-life-", dir="/var/tmp"))
        )
        mounts = stack.enter_context(ExitStack())
        lab = stack.enter_context(Lab(nodes=3, kernel=kernel, zfs=kernel == "qemu", **options))
        for node in lab.nodes if kernel == "uml" else ():
            speed_up(node)
            sh(node, "mkdir -p /etc/systemd/system/corosync.service.d")
            node.write_file("/etc/systemd/system/corosync.service.d/lab.conf", _NO_REAL_TIME)
            node.systemctl("daemon-reload")
        form_cluster(lab, token=None)
        (directory / "shared").mkdir()
        share(directory / "shared", lab.nodes, "/mnt/shared", lasting=True)
        for node in lab.nodes:
            node.systemctl("mask", "--now", "pveproxy", "pvedaemon", "pve-firewall")  # no step uses them
            node.write_file(AGENT[-1], Path(node_agent.__file__).read_text())
            sh(node, rf"head -c 65536 /dev/zero | tr '\0' '\364' > {ROM}")  # all HLT: the VM uses no CPU
            upload_template(node, ensure_busybox_template(), TEMPLATE)
            if node.has_own_kernel:
                _create_storages(node, kernel)
            else:
                _lend_file_systems(node, directory, mounts)
        storages = dict.fromkeys([*STORAGES[kernel], "shared"])  # that one also holds the backups
        sh(lab.nodes[0], "; ".join(f"pvesm add {_DEFINITIONS[storage]}" for storage in storages))
        add_fence_devices(lab.record, lab.nodes[0])
        yield lab


def _create_storages(node, kernel):
    sh(node, f"vgcreate local {node.spare_disk}; lvcreate --thinpool data -L 256M local")
    at_boot = [f"mount -o loop /srv/{name}.img /mnt/{name}" for name in _FILE_SYSTEMS]
    for name, mkfs in _FILE_SYSTEMS.items():
        sh(node, f"mkdir /mnt/{name}; truncate -s 1G /srv/{name}.img; {mkfs} /srv/{name}.img")
    if kernel == "qemu":
        sh(node, "modprobe zfs; truncate -s 1G /srv/zfs.img; zpool create tank /srv/zfs.img")
        at_boot += ["modprobe zfs", "zpool list tank || zpool import -d /srv tank"]
        at_boot += ["/usr/libexec/lxc/lxc-apparmor-load"]
    node.write_file("/etc/systemd/system/lab-storage.service", _BOOT_UNIT.format("; ".join(at_boot)))
    sh(node, "systemctl enable --now lab-storage; sync")


def _lend_file_systems(node, directory, mounts):
    for name, mkfs in _FILE_SYSTEMS.items():
        place = directory / f"{node.name}-{name}"
        place.mkdir()
        sh(node, f"truncate -s 1G /mnt/shared/new.img; {mkfs} /mnt/shared/new.img")
        image = (directory / "shared/new.img").rename(place.with_suffix(".img"))
        subprocess.run(["mount", "-o", "loop", image, place], check=True)
        mounts.callback(subprocess.run, ["umount", "--lazy", place], check=True)
        share(place, [node], f"/mnt/{name}", lasting=True)
