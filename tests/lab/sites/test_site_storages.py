"""VMs and containers between two sites that each have only one kind of storage, checked by their content."""

from __future__ import annotations

import base64
from contextlib import contextmanager

import pytest

from lab import wait_for
from lab.cluster import wait_writable
from lab.guests.debian_container import ensure_busybox_template
from lab.storage.btrfs import mount_btrfs
from lab.storage.ceph import ExternalCeph
from tests.lab.containers.support_running_containers import BUSYBOX, Ct, upload_template
from tests.lab.sites.support_sites import pair, sh, status, wait_status
from tests.lab.storage.support_lvm import speed_up

pytestmark = [pytest.mark.long, pytest.mark.timeout(7200)]

BOOT_SECTOR = bytes.fromhex("31c08ec0bb007cb80103b9020030f6cd13f4ebfd").ljust(510, b"\0") + b"\x55\xaa"
"""Writes itself to the next sector, which passes a rehearsal's boot check, and halts."""
COPY = 999_900_000
REHEARSAL_RECORD = "/var/lib/pve-manager/site-rehearsal.json"
DESCRIBE = """
cd /proc/$(lxc-info -n {vmid} -pH)/root/srv
stat -c '%n %u:%g %a %h %s' samples/*; getfattr -hd -m - -e hex samples/*; cat samples/owned
"""


def add_thin(nodes):
    for node in nodes:
        speed_up(node)
        sh(node, f"vgcreate -q pool {node.spare_disk}; lvcreate -q -L 2G -T pool/thin")
        sh(node, "pvesm add lvmthin main --vgname pool --thinpool thin --content images,rootdir")


def add_btrfs(nodes):
    for node in nodes:
        mount_btrfs(node, "/mnt/main", gib=4)
        sh(node, "pvesm add btrfs main --path /mnt/main --content images,rootdir")


def add_zfs(nodes):
    """The second pool is sparse, since it could not reserve the 8 GiB image of a dataset without a quota."""
    for sparse, node in enumerate(nodes):  # lxc.service is masked in the lab
        sh(node, f"/usr/libexec/lxc/lxc-apparmor-load; modprobe zfs; zpool create tank {node.spare_disk}")
        sh(node, f"pvesm add zfspool main --pool tank --sparse {sparse} --content images,rootdir")


def add_rbd(nodes):
    ceph = ExternalCeph(nodes[0]).create(nodes[0].name)
    ceph.add_pool(nodes[1].name)
    for node in nodes:
        node.write_file("/root/keyring", ceph.keyring())
        options = f"--monhost {ceph.monhost} --pool {node.name} --keyring /root/keyring"
        sh(node, f"pvesm add rbd main {options} --content images,rootdir")


STORAGES = {
    "btrfs": (add_btrfs, {}),
    "thin": (add_thin, {"kernel": "uml"}),
    "zfs": (add_zfs, {"kernel": "qemu", "zfs": True}),
    "librbd": (add_rbd, {"ceph": True}),
    "krbd": (add_rbd, {"kernel": "uml", "ceph": True, "memory": 2560}),
}
CASES = [(storage, kind) for storage in ("btrfs", "thin", "zfs") for kind in ("vm", "container")]
CASES += [("librbd", "vm"), ("krbd", "container")]


@pytest.fixture(scope="module")
def storage(request):
    return request.param


@pytest.fixture(scope="module")
def nodes(laboratories, storage):
    """They run only the daemons that sites need, which saves minutes."""
    add, options = STORAGES[storage]
    with laboratories.lab(nodes=2, daemons=False, **options) as lab:
        for node in lab.nodes:
            node.systemctl("unmask", "pve-cluster", "pve-sites")
            node.systemctl("start", "pve-cluster")
            wait_writable(node)
            sh(node, "pvecm updatecerts; pvesm set local --content vztmpl")
            sh(node, "mkdir /etc/pve/sites; touch /etc/pve/sites/serial")
            node.systemctl("start", "pve-sites")  # on these kernels that takes longer than a pairing waits
        add(lab.nodes)
        upload_template(lab.nodes[0], ensure_busybox_template(), BUSYBOX)
        pair(*lab.nodes)
        yield lab.nodes


class Vm:
    """Its content is one byte value in a block of each disk."""

    tool, vmid = "qm", 100

    def create(self, node):
        script = "base64 -d > /run/disk.raw; truncate -s 16M /run/disk.raw"
        node.run(["sh", "-ec", script], input=base64.b64encode(BOOT_SECTOR).decode())
        disks = "--virtio0 main:0,import-from=/run/disk.raw --virtio1 main:0.0078125 --boot order=virtio0"
        sh(node, f"qm create 100 --kvm 0 --memory 32 --vga none {disks} --start 1")

    def write(self, node, value):
        requests = (f"write -P {value} 1M 128k", "flush")
        lines = (f'qemu-io drive-virtio{disk} "{request}"\n' for disk in (0, 1) for request in requests)
        node.run(["qm", "monitor", "100"], input="".join(lines))

    def read(self, node, vmid):
        script = f"""
        for volume in $(sed -n 's/^virtio.: \\([^,]*\\).*/\\1/p' /etc/pve/qemu-server/{vmid}.conf); do
            qemu-io -r -U -f raw -c 'read -v 1088k 1' "$(pvesm path $volume)" | awk 'NR == 1 {{print $2}}'
        done
        """
        return [int(value, 16) for value in sh(node, script).split()]


class Container:
    """Its content is a file in each volume, whose size and mtime never change."""

    tool, vmid = "pct", 200

    def __init__(self, storage):
        self._data = "main:0" if storage in ("btrfs", "zfs") else "main:0.03"

    def create(self, node):
        options = ("--unprivileged", "1", "--mp0", "main:0.03,mp=/data", "--start", "1")
        Ct(node, 200).create(*options, rootfs=self._data)
        self._samples = sh(node, DESCRIBE.format(vmid=200))
        for part in ("owned 101234:105678 640 2", "posix_acl_access", "user.origin", "security.capability"):
            assert part in self._samples

    def write(self, node, value):
        Ct(node, 200).sh(f"for f in /srv/file /data/file; do echo {value} > $f; touch -d @1 $f; done")

    def read(self, node, vmid):
        assert sh(node, DESCRIBE.format(vmid=vmid)) == self._samples
        return [int(value) for value in Ct(node, vmid).sh("cat /srv/file /data/file").split()]


def wait_until_sent(node, vmid):
    def now():
        return float(sh(node, "date +%s.%N"))

    def is_sent():
        return now() - status(node, vmid).get("loss", 1e9) > written + 1

    written = now()
    seen = lambda: (status(node, vmid), node.journal("pve-sites", "-n", "30"))  # noqa: E731
    if node.slowness > 1 and vmid == Container.vmid:  # this ends the pause that follows long freezes
        node.systemctl("restart", "pve-sites")
    period = 3 * node.slowness  # a query takes the CPU from the run
    wait_for(is_sent, timeout=300, period=period, slowness=node.slowness, what="a run", seen=seen)


@contextmanager
def rehearsal(node, vmid, point):
    command = f"pvesr site rehearse {vmid} --point {point} --hold 1h --timeout 90"
    argv = ["sh", "-c", f"echo $$; exec env --default-signal=INT {command} 2>&1"]
    with node.start_process(argv) as task:
        pid, lines = task.stdout.readline().strip(), []
        while "keep running" not in (line := task.stdout.readline()):
            assert line, lines
            lines.append(line)
        yield
        sh(node, f"kill -INT {pid}")
        lines.append(task.stdout.read())
        wait_for(  # a task that needs more than 5 s to stop is killed, and its watcher finishes the cleanup
            lambda: node.run(["test", "-e", REHEARSAL_RECORD], check=False).returncode,
            timeout=120,
            period=node.slowness,
            slowness=node.slowness,
            what="the rehearsal's cleanup",
            seen=lambda: lines,
        )
    assert "has booted" in "".join(lines), lines
    assert str(COPY) not in sh(node, "pvesm list main")


@pytest.mark.parametrize(("storage", "kind"), CASES, indirect=["storage"], scope="module")
def test_guest_is_rehearsed_moved_taken_over_and_returned_with_its_content(nodes, storage, kind):
    home, away = nodes
    guest = Vm() if kind == "vm" else Container(storage)
    vmid, tool = guest.vmid, guest.tool

    def move(source, target):
        """The VM ignores its power button."""
        if kind == "vm":
            sh(source, f"qm stop {vmid}")
        sh(target, f"pvesr site takeover {vmid}")
        if kind == "vm":
            sh(target, f"qm start {vmid}")

    guest.create(home)
    config = sh(home, f"{tool} config {vmid} | grep main:")
    guest.write(home, 1)
    sh(home, f"ha-manager protect {vmid} --site away")
    comparisons = home.journal("pve-sites").count("no common state")
    guest.write(home, 2)
    wait_until_sent(home, vmid)
    (point,) = status(away, vmid)["points"]
    with rehearsal(away, vmid, point):
        assert guest.read(away, COPY) == [1, 1]
        guest.write(home, 3)
        wait_until_sent(home, vmid)
    assert home.journal("pve-sites").count("no common state") == comparisons

    guest.write(home, 4)
    move(home, away)
    assert guest.read(away, vmid) == [4, 4]
    guest.write(away, 5)
    wait_until_sent(away, vmid)
    guest.write(away, 6)
    move(away, home)
    assert guest.read(home, vmid) == [6, 6]
    assert sh(home, f"{tool} config {vmid} | grep main:") == config
    assert f"{vmid}-lost" not in sh(home, "pvesm list main") + sh(away, "pvesm list main")
    wait_until_sent(home, vmid)

    sh(home, "systemctl stop pve-sites")
    guest.write(home, 7)
    sh(home, f"{tool} stop {vmid}")
    sh(away, f"pvesr site takeover {vmid} --force --point {point}")
    assert guest.read(away, vmid) == [1, 1]
    assert len(status(away, vmid)["points"]) == 2
    guest.write(away, 8)
    sh(home, "systemctl start pve-sites")
    wait_status(home, vmid, "deposed", lambda row: row["role"] == "deposed")
    sh(away, f"ha-manager protect {vmid} --site home")
    assert sh(home, "pvesr lost").count(f"{vmid}-lost-") == 2
    move(away, home)
    assert guest.read(home, vmid) == [8, 8]
    assert sh(home, f"{tool} config {vmid} | grep main:") == config

    sh(home, f"ha-manager unprotect {vmid} --site away; {tool} stop {vmid}; {tool} destroy {vmid}")
    sh(away, f"{tool} destroy {vmid}")
    for node in nodes:
        wait_for(
            lambda node=node: all(
                "-lost-" in line for line in sh(node, "pvesm list main").splitlines() if f"-{vmid}-" in line
            ),
            timeout=120,
            period=node.slowness,
            slowness=node.slowness,
            what=f"the end of the volumes on {node.name}",
            seen=lambda node=node: sh(node, "pvesm list main"),
        )
