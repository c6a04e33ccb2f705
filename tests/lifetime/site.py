"""The lab of a run: its storages, its fence devices, and the agent on each node."""

import json
import subprocess
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path

from lab import Lab
from lab.cluster import form_cluster, wait_writable
from lab.guests.debian_container import ensure_busybox_template
from lab.nodes.bmc import add_fence_devices
from lab.storage.pbs import backup_server
from lab.storage.shared import share
from tests.lab.ceph.support_ceph import wait_clean
from tests.lab.containers.support_running_containers import upload_template
from tests.lab.restic.support_restic import PACKAGES
from tests.lab.storage.support_lvm import speed_up
from tests.lifetime import node_agent
from tests.lifetime.operations import ROM, SHARED, TEMPLATE
from tests.lifetime.view import AWAY
from tests.lifetime.world import NODES

STORAGES = {
    "shared": ("dir", "btrfs", "shared"),
    "uml": ("dir", "btrfs", "thin"),
    "qemu": ("zfs",),
    "ceph": ("ceph", "dir"),
}
"""For guests' disks, by `setup_of`. A directory that User-Mode Linux shares has no O_DIRECT."""
_ALIASES = {
    "dir": "dir alias-dir --path /mnt/dir --is_mountpoint 1 --content images",
    "zfs": "zfspool alias-zfs --pool tank --content rootdir",
    "ceph": "rbd alias-ceph --pool ceph --krbd 1",
}
"""A second storage on the same place."""
LATE_FLAG = "/root/storage-is-late"
COMMAND_SECONDS = 600
CEPH_TOKEN = 10_000
"""ms: Ceph's daemons compete with Corosync for the machine's cores."""
AGENT = ("python3", "-IS", "/root/lifetime_agent.py")
_FILE_SYSTEMS = {"dir": "mkfs.ext4 -q -m 0", "btrfs": "mkfs.btrfs -q"}
_DEFINITIONS = {
    "dir": "dir dir --path /mnt/dir --is_mountpoint 1 --content images,rootdir",
    "btrfs": "btrfs btrfs --path /mnt/btrfs --is_mountpoint 1 --content images,rootdir",
    "thin": "lvmthin thin --vgname local --thinpool data --content images,rootdir",
    "zfs": "zfspool zfs --pool tank --sparse 1 --content images,rootdir",
    "shared": "dir shared --path /mnt/shared --shared 1 --content images,rootdir,backup",
}
_ADD_REPOSITORY = (
    "! pvesm help add | grep -q restic || pvesm add restic repo --repository /mnt/shared/repo --shared 1"
    " --password lifetime --password-saved 1 --maintenance 2099-01-01"
)
"""The clone of ``--source`` may be older than that storage type."""
_ATTICS = {
    "btrfs": "btrfs attic --path /mnt/btrfs/attic --is_mountpoint /mnt/btrfs --content images,rootdir",
    "zfs": "zfspool attic --pool tank/attic --content images,rootdir",
}
"""Where the admin keeps copies. No guest uses it."""
_BOOT_UNIT = f"""[Unit]
Before=pve-cluster.service
ConditionPathExists=!{LATE_FLAG}
[Service]
Type=oneshot
TimeoutStartSec=600
ExecStart=/bin/sh -ec '{{}}'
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


def setup_of(kernel, ceph=False):
    return "ceph" if ceph else kernel


def sh(node, script, *, check=True):
    return node.run(["bash", "-ec", f"exec 2>&1; {script}"], check=check, timeout=COMMAND_SECONDS)


def ask(node, *words):
    return json.loads(node.run([*AGENT, *words], timeout=120).stdout)


def first_site(lab):
    return [lab.node(name) for name in NODES]


def storages_on(node, storages):
    return [name for name in storages if node.name != AWAY or name not in SHARED]


def volumes_on(node, storages):
    return ask(node, "volumes", *storages_on(node, storages))


def heal(lab):
    """End the faults of the first site's network, but not those of its link to the second."""
    for name in NODES:
        lab.heal(name)


def fill(node, storage):
    grow = f"while fallocate -l $size $(mktemp /mnt/{storage}/filler.XXXXXX); do :; done"
    sh(node, _FILL.get(storage, f"for size in 64M 1M 16K; do {grow}; done"))


def free(node, storage):
    sh(node, _FREE.get(storage, f"rm -f /mnt/{storage}/filler.*; sync -f /mnt/{storage}"))


@contextmanager
def prepared_lab(kernel, *, ceph=False, pbs=False, sites=False, **options):
    """Yield a cluster of three nodes with the storages of `STORAGES`, which survive power cuts.

    With ``sites`` it is paired with a fourth node, which has the local ones of these storages.
    """
    with ExitStack() as stack:
        directory = Path(
            stack.enter_context(tempfile.TemporaryDirectory(prefix="quorate-life-", dir="/var/tmp"))
        )
        mounts = stack.enter_context(ExitStack())
        lab = stack.enter_context(
            Lab(nodes=3 + sites, kernel=kernel, zfs=kernel == "qemu", ceph=ceph, packages=PACKAGES, **options)
        )
        for node in lab.nodes if kernel == "uml" else ():
            speed_up(node)
            sh(node, "mkdir -p /etc/systemd/system/corosync.service.d")
            node.write_file("/etc/systemd/system/corosync.service.d/lab.conf", _NO_REAL_TIME)
            node.systemctl("daemon-reload")
        form_cluster(lab, NODES, token=CEPH_TOKEN if ceph else None, resting=True)
        storages = STORAGES[setup_of(kernel, ceph)]
        (directory / "shared").mkdir()
        share(directory / "shared", lab.nodes, "/mnt/shared", lasting=True)
        for node in lab.nodes:
            node.systemctl("mask", "--now", "pveproxy", "pve-firewall")  # no step uses them
            if kernel == "uml":  # covers commands without the fork server; emulated, each would take 20 s
                node.systemctl("mask", "--now", "pvedaemon")
            node.write_file(AGENT[-1], Path(node_agent.__file__).read_text())
            sh(node, rf"head -c 65536 /dev/zero | tr '\0' '\364' > {ROM}")  # all HLT: the VM uses no CPU
            upload_template(node, ensure_busybox_template(), TEMPLATE)
            if node.has_own_kernel:
                at_boot = _create_storages(node, storages)
            else:
                at_boot = _lend_file_systems(node, directory, mounts)
            node.write_file("/etc/systemd/system/lab-storage.service", _BOOT_UNIT.format("; ".join(at_boot)))
            sh(node, "systemctl enable --now lab-storage; sync")
        if ceph:
            _create_ceph(lab)
        tables = (_DEFINITIONS, _ALIASES, _ATTICS)
        names = dict.fromkeys([*storages, "shared"])  # that one also holds the backups
        definitions = [table[name] for table in tables for name in names if name in table]
        sh(lab.nodes[0], "; ".join(f"pvesm add {definition}" for definition in definitions))
        if pbs:  # the stand-in runs on the last node, so that node's faults are also outages of the server
            server = stack.enter_context(backup_server(first_site(lab)))
            sh(
                lab.nodes[0],
                f"pvesm add pbs repo {server.options()} --encryption-key autogen --incremental 1",
            )
        else:
            sh(lab.nodes[0], _ADD_REPOSITORY)
        add_fence_devices(lab.record, lab.nodes[0], NODES)
        if sites:
            _pair(lab.nodes[0], lab.node(AWAY), storages)
        yield lab


def _pair(home, away, storages):
    wait_writable(away)
    added = [f"pvesm add {_DEFINITIONS[name]}" for name in storages_on(away, storages)]
    sh(away, "; ".join([*added, "pvesm set local --content vztmpl"]))
    token = away.run(["pvesr", "site", "invite", "home"]).stdout.strip()
    sh(home, f"pvesr site join away {token}")


def _create_storages(node, storages):
    """Return the commands that bring them back at each boot, as does `_lend_file_systems`."""
    at_boot = []
    if "thin" in storages:
        sh(node, f"vgcreate local {node.spare_disk}; lvcreate --thinpool data -L 256M local")
    for name in _FILE_SYSTEMS.keys() & storages:
        sh(node, f"mkdir /mnt/{name}; truncate -s 1G /srv/{name}.img; {_FILE_SYSTEMS[name]} /srv/{name}.img")
        at_boot.append(f"mount -o loop /srv/{name}.img /mnt/{name}")
    if "zfs" in storages:
        create = "zpool create -o cachefile=none tank /srv/zfs.img; zfs create tank/attic"
        sh(node, f"modprobe zfs; truncate -s 1G /srv/zfs.img; {create}")
        at_boot += ["modprobe zfs", "zpool list tank || zpool import -N -o cachefile=none -d /srv tank"]
        at_boot += ["zfs mount -a || sleep 5", "zfs mount -a"]  # quorate may be mounting a late pool too
        at_boot += ["/usr/libexec/lxc/lxc-apparmor-load"]
    return at_boot


def _create_ceph(lab):
    """A monitor and an OSD on each node, so that any one node may fail."""
    first = lab.nodes[0]
    sh(first, "pveceph init; printf '[global]\\nmgr_initial_modules =\\n' >> /etc/pve/ceph.conf")
    for node in first_site(lab):
        sh(node, "pveceph mon create; truncate -s 2G /srv/osd.img; pveceph osd create /srv/osd.img")
    sh(lab.nodes[1], "pveceph mgr create")
    sh(first, "pveceph flags set --noout 1; pveceph pool create ceph --pg_num 4 --add_storages 1")
    wait_clean(first)


def _lend_file_systems(node, directory, mounts):
    for name, mkfs in _FILE_SYSTEMS.items():
        place = directory / f"{node.name}-{name}"
        place.mkdir()
        sh(node, f"truncate -s 1G /mnt/shared/new.img; {mkfs} /mnt/shared/new.img")
        image = (directory / "shared/new.img").rename(place.with_suffix(".img"))
        subprocess.run(["mount", "-o", "loop", image, place], check=True)
        mounts.callback(subprocess.run, ["umount", "--lazy", place], check=True)
        share(place, [node], f"/srv/{name}", lasting=True)
    return [f"mkdir -p /mnt/{name}; mount --bind /srv/{name} /mnt/{name}" for name in _FILE_SYSTEMS]
