"""A confined Debian guest under KVM, set up as docs/guide/vms.md describes, loses no flushed write.

The nodes are emulated machines with KVM inside. Link 0 carries the cluster, link 1 the guest's bridge.
"""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from lab import Lab, wait_for
from lab.guests.debian_guest import ensure_debian_guest
from lab.node import Node
from lab.storage.shared import share
from tests.lab.conftest import Laboratories
from tests.lab.vms.support_confined import assert_confined
from tests.lab.vms.support_debian import STALL_SECONDS, DiskCopy, Observer, follow, observed_workload
from tests.lab.vms.support_debian_workload import (
    BLOCK,
    LOG,
    MEMORY_PAGES,
    PAGES_PER_ROUND,
    RING,
    RING_BLOCKS,
    block,
)

pytestmark = [pytest.mark.long, pytest.mark.timeout(7200)]

VMID = "100"
NAME, USER, ADDRESS = "web", "admin", "10.77.1.100"
NEW_DISK = "/dev/sdb"
VHOST_LIMIT = "/sys/module/vhost/parameters/max_mem_regions"
EXCHANGE = "/mnt/exchange"
FULL_PASS = MEMORY_PAGES // PAGES_PER_ROUND
"""Rounds in which the guest verifies its whole memory buffer."""
IN_FLIGHT = 2
"""Acknowledgements that may still arrive from a guest that is already paused."""
PHASES = {
    "disk transfer": ("scsi0: start migration", "scsi0: transferred"),
    "memory transfer": ("migration active",),
}
"""A phase lasts from the first to the last line of the migration's log with one of its markers."""
BOOT_SECONDS = 3600.0
POLL_SECONDS = 10.0
"""Every poll takes CPU time from the booting guest."""


@dataclass
class Guest:
    """The VM, whose home is the first node. ``directory`` is EXCHANGE on that node."""

    lab: Lab
    directory: Path

    @property
    def home(self) -> Node:
        return self.lab.nodes[0]

    @property
    def ssh(self) -> list[str]:
        options = [
            "BatchMode=yes",
            "IdentitiesOnly=yes",
            "StrictHostKeyChecking=accept-new",
            "LogLevel=ERROR",
        ]
        options += [f"UserKnownHostsFile={self.directory}/known_hosts", "KexAlgorithms=curve25519-sha256"]
        argv = ["ssh", "-F", "none", "-i", f"{self.directory}/key", *(f"-o{option}" for option in options)]
        return [*argv, f"{USER}@{ADDRESS}"]


@pytest.fixture(scope="module")
def guest(laboratories: Laboratories, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Guest]:
    ensure_debian_guest()
    directory = tmp_path_factory.mktemp("exchange")
    with laboratories.cluster(
        nodes=2, links=2, cluster_links=1, token=None, kernel="qemu", memory=3072
    ) as lab:
        guest = Guest(lab, directory)
        for node in lab.nodes:
            add_bridge(node)
        create(guest)
        yield guest
    shutil.rmtree(directory)  # several disk images


def test_online_migration_there_and_back_keeps_connection_and_flushed_blocks(guest: Guest) -> None:
    first, second = guest.lab.nodes
    boot(guest)
    with observed_workload(guest.lab, guest.ssh) as observer:
        observer.wait_for_rounds(RING_BLOCKS)
        hot_plug(guest)
        migrate(first, second, observer)
        assert inside(second, f"dd if={NEW_DISK} bs=4k count=1 iflag=direct status=none | head -c3") == NAME
        run(second, f"qm set {VMID} --delete scsi1")
        run(second, f"qm set {VMID} --delete unused0")
        migrate(second, first, observer)
        stop(guest, observer)
    disk = DiskCopy(fetch_disk(guest))
    verify(disk, observer.acknowledged)
    assert_verifier_detects_lost_writes(disk, observer.acknowledged)


def test_vm_on_huge_pages_takes_memory_and_nics_and_hibernates(guest: Guest) -> None:
    """The firmware is guest enough for this."""
    node, vmid = guest.home, "101"
    hardware = "--cpu qemu64 --kvm 1 --vga none --numa 1 --hotplug memory,network --freeze 1"
    run(node, f"qm create {vmid} {hardware} --memory 1024 --hugepages 2 --net0 virtio,bridge=vmbr0,queues=4")
    run(node, f"qm start {vmid}")
    run(node, f"qm set {vmid} --memory 1536 --net1 virtio,bridge=vmbr0,queues=4")
    assert_confined(node, vmid)
    process = f"/proc/{node.read_file(f'/run/qemu-server/{vmid}.pid').strip()}"
    assert node.run(["ls", "-l", f"{process}/fd"]).stdout.count("/dev/vhost-net") == 8
    assert node.read_file(f"{process}/root{VHOST_LIMIT}") == node.read_file(VHOST_LIMIT)
    assert f"HugetlbPages: {1536 << 10} kB" in " ".join(node.read_file(f"{process}/status").split())
    run(node, f"qm suspend {vmid} --todisk 1")
    run(node, f"qm start {vmid}")
    assert_confined(node, vmid)
    run(node, f"qm stop {vmid}")
    run(node, f"qm destroy {vmid}")


def test_disk_move_and_frozen_snapshot_keep_flushed_blocks(guest: Guest) -> None:
    run(guest.home, "mkdir -p /srv/second")
    run(guest.home, f"pvesm add dir second --path /srv/second --content images --nodes {guest.home.name}")
    boot(guest)
    with observed_workload(guest.lab, guest.ssh) as observer:
        observer.wait_for_rounds(RING_BLOCKS)
        run(guest.home, f"qm disk move {VMID} scsi0 second --format qcow2 --delete 1")
        observer.wait_for_rounds(RING_BLOCKS)
        before_snapshot = observer.acknowledged
        run(guest.home, f"qm snapshot {VMID} frozen")
        observer.wait_for_rounds(RING_BLOCKS)
        stop(guest, observer)
    assert volume(guest.home).startswith("second:")
    image = fetch_disk(guest)
    current, snapshot = DiskCopy(image), DiskCopy(image, "frozen")
    assert current.needs_recovery()
    assert not snapshot.needs_recovery(), "the guest agent did not freeze the file system"
    verify(current, observer.acknowledged)
    verify(snapshot, before_snapshot)
    assert (LOG, observer.acknowledged - 1) in snapshot.damaged_blocks(observer.acknowledged)


def run(node: Node, command: str) -> str:
    return "".join(follow(node, command.split()))


def add_bridge(node: Node) -> None:
    """The nodes have no ifupdown2, so the pending configuration is applied by hand."""
    run(node, "ifdown eth1")
    network = f"/nodes/{node.name}/network"
    run(node, f"pvesh set {network}/eth1 --type eth --delete cidr")
    run(node, f"pvesh create {network} --iface vmbr0 --type bridge --bridge_ports eth1 --autostart 1")
    run(node, "mv /etc/network/interfaces.new /etc/network/interfaces")
    run(node, "ifup vmbr0")


def create(guest: Guest) -> None:
    shutil.copy(ensure_debian_guest(), guest.directory / "debian.qcow2")
    subprocess.run(["ssh-keygen", "-q", "-t", "ed25519", "-N", "", "-f", guest.directory / "key"], check=True)
    share(guest.directory, [guest.home], EXCHANGE)
    hardware = "--scsihw virtio-scsi-pci --net0 virtio,bridge=vmbr0 --serial0 socket --vga serial0"
    # The emulated nodes lack a feature of the default CPU model.
    run(guest.home, f"qm create {VMID} --name {NAME} --memory 256 {hardware} --agent 1 --kvm 1 --cpu qemu64")
    run(guest.home, f"qm disk import {VMID} {EXCHANGE}/debian.qcow2 local --format qcow2")
    disk = f"local:{VMID}/vm-{VMID}-disk-0.qcow2"
    run(guest.home, f"qm set {VMID} --scsi0 {disk} --boot order=scsi0 --ide2 local:cloudinit")
    login = f"--ciuser {USER} --sshkeys {EXCHANGE}/key.pub"
    run(guest.home, f"qm set {VMID} {login} --ipconfig0 ip={ADDRESS}/24 --ciupgrade 0")


def boot(guest: Guest) -> None:
    """Start the VM, and check that it uses KVM and has applied its cloud-init data."""
    run(guest.home, f"qm start {VMID}")
    wait_for(
        lambda: guest.lab.switch.run([*guest.ssh, "true"], timeout=BOOT_SECONDS).returncode == 0,
        timeout=BOOT_SECONDS,
        period=POLL_SECONDS,
        what="the guest to accept the SSH key",
    )
    assert_runs_under_kvm(guest.home)
    assert json.loads(run(guest.home, f"qm guest cmd {VMID} get-osinfo"))["id"] == "debian"
    assert json.loads(run(guest.home, f"qm guest cmd {VMID} get-host-name")) == {"host-name": NAME}


def inside(node: Node, script: str) -> str:
    """Run a script as root in the guest."""
    argv = ["qm", "guest", "exec", VMID, "--timeout", "0", "--", "sh", "-ec", script]
    done = json.loads(node.run(argv, timeout=STALL_SECONDS).stdout)
    assert done["exitcode"] == 0, done
    return done.get("out-data", "")


def hot_plug(guest: Guest) -> None:
    """Add a disk and a NIC, and have the guest use both."""
    run(
        guest.home,
        f"qm set {VMID} --scsi1 local:0.001,format=qcow2 --net1 virtio,bridge=vmbr0,queues=4",
    )
    script = f"""until test -b {NEW_DISK} && ip link set eth1 up; do sleep 1; done
    echo {NAME} | dd of={NEW_DISK} conv=fsync status=none"""
    inside(guest.home, script)
    assert uses_vhost(guest.home, "net1")


def uses_vhost(node: Node, nic: str) -> bool:
    query = f"info virtio-status /machine/peripheral/{nic}/virtio-backend\n"
    status = node.run(["qm", "monitor", VMID], input=query, timeout=STALL_SECONDS).stdout
    return "vhost_started: true" in " ".join(status.split())


def assert_runs_under_kvm(node: Node) -> None:
    """Also checks its confinement, and that the guest agent responds with the address from cloud-init."""
    assert_confined(node, VMID)
    assert uses_vhost(node, "net0")
    monitor = node.run(["qm", "monitor", VMID], input="info kvm\ninfo status\n", timeout=STALL_SECONDS).stdout
    assert "kvm support: enabled" in monitor
    assert "VM status: running" in monitor
    argv = ["qm", "guest", "cmd", VMID, "network-get-interfaces"]
    nics = json.loads(node.run(argv, timeout=STALL_SECONDS).stdout)
    assert ADDRESS in [address["ip-address"] for nic in nics for address in nic["ip-addresses"]]


def migrate(source: Node, target: Node, observer: Observer) -> None:
    """Migrate the VM, and check that it kept writing while its disk and its memory were transferred."""
    start = observer.acknowledged
    argv = ["qm", "migrate", VMID, target.name, "--online", "--with-local-disks"]
    log = [(line, observer.acknowledged) for line in follow(source, argv)]
    for phase, markers in PHASES.items():
        rounds = [acknowledged for line, acknowledged in log if any(marker in line for marker in markers)]
        print(f"{rounds[-1] - rounds[0]} rounds acknowledged during the {phase}")
        assert rounds[-1] - rounds[0] > IN_FLIGHT
    observer.wait_for_rounds(FULL_PASS)
    print(f"longest gap between acknowledgements: {observer.longest_gap(start):.1f} s of wall time")
    assert_runs_under_kvm(target)
    assert f"vm-{VMID}-" not in run(source, "pvesm list local")


def stop(guest: Guest, observer: Observer) -> None:
    """Cut the VM's power while it writes."""
    observer.wait_for_rounds(1)
    run(guest.home, f"qm stop {VMID}")


def volume(node: Node) -> str:
    config = dict(line.split(": ", 1) for line in node.run(["qm", "config", VMID]).stdout.splitlines())
    return config["scsi0"].partition(",")[0]


def fetch_disk(guest: Guest) -> Path:
    path = run(guest.home, f"pvesm path {volume(guest.home)}").strip()
    run(guest.home, f"cp {path} {EXCHANGE}/disk.qcow2")
    return guest.directory / "disk.qcow2"


def verify(disk: DiskCopy, acknowledged: int) -> None:
    disk.recover()
    assert disk.damaged_blocks(acknowledged) == []
    print(f"{acknowledged} rounds acknowledged; verified {acknowledged} log and {RING_BLOCKS} ring blocks")


def assert_verifier_detects_lost_writes(disk: DiskCopy, acknowledged: int) -> None:
    """Undo the two writes of the last round: one block was empty before, the other had older content."""
    last = acknowledged - 1
    disk.overwrite(LOG, last, bytes(BLOCK))
    disk.overwrite(RING, last % RING_BLOCKS, block(RING, last - RING_BLOCKS))
    assert disk.damaged_blocks(acknowledged) == [(LOG, last), (RING, last)]
