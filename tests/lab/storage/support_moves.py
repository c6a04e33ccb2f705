"""Storages of every type on lab nodes, and VMs whose disks move between them."""

from __future__ import annotations

import json
import re
import shlex

from lab import wait_for
from lab.guests.checking_guest import USED_BYTES, Pace, qemu_arguments
from lab.guests.checking_vm import PYTHON, ROM, CheckingVM
from lab.storage.btrfs import mount_btrfs
from lab.storage.ceph import ADMIN_KEYRING, ExternalCeph
from quorate.guests.core.config.sizes import parse_size
from tests.lab.vms.support_counting import left_behind

MIB = 1 << 20
ODD_SIZE = 49 * MIB + 4096
"""Every storage that rounds sizes up rounds this one."""
TASK_SECONDS = 600.0
PACE = Pace(working_set_mib=1, pages_per_step=128, ticks_per_step=5)
"""Gentle, since the guest shares an emulated node's only CPU."""
_QMP = """
import json, socket, sys
with socket.socket(socket.AF_UNIX) as qmp:
    qmp.connect(sys.argv[1])
    lines = qmp.makefile()
    for request in ('{"execute": "qmp_capabilities"}', sys.argv[2]):
        qmp.sendall(request.encode())
        reply = next(r for r in map(json.loads, lines) if "return" in r or "error" in r)
print(json.dumps(reply["return"]))
"""


def sh(node, script):
    return node.run(["sh", "-ec", script], timeout=TASK_SECONDS).stdout.strip()


def add_btrfs(nodes):
    for node in nodes:
        mount_btrfs(node, "/mnt/btrfs")
    sh(nodes[0], "pvesm add btrfs btrfs --path /mnt/btrfs --content images")


def add_rbd(node, *, krbd=False):
    """Add the storage "rbd" on a new Ceph cluster; with ``krbd`` also "krbd", in a pool of its own."""
    ceph = ExternalCeph(node).create()
    options = f"--monhost {ceph.monhost} --keyring {ADMIN_KEYRING}"
    sh(node, f"pvesm add rbd rbd {options}")
    if krbd:
        ceph.add_pool("mapped")
        sh(node, f"pvesm add rbd krbd --pool mapped --krbd 1 {options}")
    return ceph


def add_lvm(nodes):
    """Add the local storages "thin" and "thick" on the spare disks."""
    for node in nodes:
        sh(node, f"vgcreate local {node.spare_disk}; lvcreate --thinpool data -L 256M local")
    sh(nodes[0], "pvesm add lvmthin thin --vgname local --thinpool data; pvesm add lvm thick --vgname local")


def add_zfs(*nodes):
    for node in nodes:
        sh(node, "modprobe zfs; truncate -s 1G /srv/zfs.img; zpool create tank /srv/zfs.img")
    sh(nodes[0], "pvesm add zfspool zfs --pool tank --sparse 1")


def add_shared_lvm(nodes):
    """Add the storage "san": a volume group on a LUN that the first node exports over iSCSI."""
    server, target = nodes[0], "iqn.2026-01.lab:san"
    sh(
        server,
        f"""
        truncate -s 512M /srv/lun.img; systemctl start tgt
        tgtadm --lld iscsi --op new --mode target --tid 1 -T {target}
        tgtadm --lld iscsi --op new --mode logicalunit --tid 1 --lun 1 -b /srv/lun.img
        tgtadm --lld iscsi --op bind --mode target --tid 1 -I ALL
        """,
    )
    device = f"/dev/disk/by-path/ip-{server.address()}:3260-iscsi-{target}-lun-1"
    for node in nodes:
        node.write_file("/etc/iscsi/initiatorname.iscsi", f"InitiatorName=iqn.2026-01.lab:{node.name}\n")
        sh(node, "modprobe -a iscsi_tcp sd_mod; systemctl restart iscsid")
        sh(node, f"iscsiadm -m discovery -t sendtargets -p {server.address()} -l")
        wait_for(
            lambda node=node: node.run(["test", "-e", device], check=False).returncode == 0,
            timeout=60,
            slowness=node.slowness,
            what="the LUN",
        )
    sh(server, f"vgcreate san {device}; pvesm add lvm san --vgname san --shared 1")


def listed(node, storage, vmid):
    """Return the sizes of a VM's volumes on a storage, by volume ID."""
    rows = [line.split() for line in sh(node, f"pvesm list {storage} --vmid {vmid}").splitlines()[1:]]
    return {row[0]: int(row[3]) for row in rows}


def active_lvs(node, group):
    return re.findall(rf"^{group}-(\S+)", sh(node, "dmsetup ls"), re.MULTILINE)


class MovingVM(CheckingVM):
    """The checking guest on a disk of `ODD_SIZE`, of which it writes only the first `USED_BYTES`."""

    def define(self, node, storage="local", **options):
        name = f"vm-{self.vmid}-disk-0{'.raw' if storage in ('local', 'btrfs') else ''}"
        created = sh(node, f"pvesm alloc {storage} {self.vmid} {name} {ODD_SIZE >> 10}")
        guest = shlex.join(qemu_arguments(ROM, self.log, PACE, kvm=options.get("kvm") != 0))
        args = f"{guest} -qmp unix:/run/test-{self.vmid}.qmp,server=on,wait=off"
        self.create(node, args=args, virtio0=created.split("'")[1], **options)

    def qm(self, node, command, *arguments, check=True):
        argv = ["qm", *command.split(), str(self.vmid), *arguments]
        done = node.run(argv, timeout=TASK_SECONDS, check=check)
        assert check or done.returncode != 0, done.stdout
        assert "stays active" not in done.stdout + done.stderr
        return done.stdout + done.stderr

    def qmp(self, node, command, **arguments):
        request = json.dumps({"execute": command, "arguments": arguments})
        return json.loads(node.run([PYTHON, "-S", "-c", _QMP, f"/run/test-{self.vmid}.qmp", request]).stdout)

    def visible_size(self, node):
        (block,) = (each for each in self.qmp(node, "query-block") if each["device"] == "drive-virtio0")
        return block["inserted"]["image"]["virtual-size"]

    def volume(self, node, key="virtio0"):
        return self.config(node)[key].partition(",")[0]

    def info(self, node, key="virtio0"):
        """Return size and used bytes of a disk, as its storage reports them."""
        code = "import sys; from quorate.node.host import Host; from quorate.storage.storages import Storages"
        code += "; info = Storages(Host()).info(sys.argv[1]); print(info.size, info.used)"
        return [*map(int, node.run([PYTHON, "-c", code, self.volume(node, key)]).stdout.split())]

    def check(self, node, storage, *, size, thin=True):
        """Verify the running guest's data, where its disk is, and the size that it sees."""
        self.verify(node)
        assert self.volume(node).startswith(f"{storage}:")
        assert self.visible_size(node) == size
        actual, used = self.info(node)
        assert parse_size(re.search(r"size=(\w+)", self.config(node)["virtio0"])[1]) == actual
        assert not thin or used <= USED_BYTES + 8 * MIB, storage
        nodes = self.qmp(node, "query-named-block-nodes", flat=True)
        assert [each["node-name"] for each in nodes if each["drv"] == "nbd"] == []

    def move(self, node, storage, *options, key="virtio0"):
        return self.qm(node, "disk move", key, storage, "--delete", "1", *options)

    def migrate(self, source, target, *options):
        log = self.qm(source, "migrate", target.name, *options)
        assert left_behind(source, self.vmid) == [], log
        return log

    def discard(self):
        for node in self.nodes:
            config = f"/etc/pve/local/qemu-server/{self.vmid}.conf"
            script = f"[ ! -e {config} ] || {{ qm stop {self.vmid} --skiplock 1; qm destroy {self.vmid}; }}"
            node.run(["sh", "-c", script], check=False, timeout=TASK_SECONDS)
