"""Hot-plug with the real daemons: live migration afterwards, a late guest, a killed task, and systemd."""

from __future__ import annotations

import json

import pytest

from lab import wait_for
from lab.storage.shared import share

pytestmark = pytest.mark.long

TIMEOUT = 240
GRANT = "o /w 0xae10 0\no /w 0xae08 {slots:#x}\n"
"""What a guest writes to release devices on i440fx's root bus."""
VIRTIO1_SLOT = 0xB
KILLED_AFTER_DEVICE_ADD = """
import os
from quorate.cli.commands.qm import main as qm
from quorate.guests.qemu.hotplug.process import Process
Process.set_up = lambda *_: os.kill(os.getpid(), 9)
qm.main(["set", "100", "--virtio2", "shared:0.01"])
"""


def sh(node, script, **options):
    return node.run(["sh", "-ec", script], timeout=TIMEOUT, **options)


def pending(node):
    entries = json.loads(
        sh(node, f"pvesh get /nodes/{node.name}/qemu/100/pending --output-format json").stdout
    )
    return {entry["key"] for entry in entries if "pending" in entry or "delete" in entry}


def drives(node):
    return sh(node, "qm monitor 100", input="info block\n").stdout


@pytest.fixture(scope="module")
def nodes(laboratories, tmp_path_factory):
    with laboratories.cluster(nodes=2, token=None) as lab:
        share(tmp_path_factory.mktemp("shared"), lab.nodes, "/mnt/shared")
        for node in lab.nodes:
            sh(node, "ip link add vmbr0 type bridge; ip link set vmbr0 up")
        sh(lab.nodes[0], "pvesm add dir shared --path /mnt/shared --content images --shared 1")
        yield lab.nodes


def test_plugged_vm_migrates_and_its_config_follows_late_and_killed_changes(nodes, allow_warnings):
    allow_warnings("'qm reconcile 100' failed: trying again")  # it can meet the migration's lock
    n1, n2 = nodes
    machine = "--kvm 0 --vga none --numa 1 --memory 1024 --cores 2 --vcpus 1 --scsihw virtio-scsi-single"
    machine += " --args='-boot reboot-timeout=-1'"  # a reset after a failed boot would release the disk
    sh(n1, f"qm create 100 {machine} --hotplug disk,network,cpu,memory --boot order=; qm start 100")
    sh(n1, "qm set 100 --scsi3 local:0.01,wwn=0x5000c50015ea71ad --virtio1 shared:0.01")
    sh(n1, "qm set 100 --net0 virtio,bridge=vmbr0 --vcpus 2 --memory 1536")
    assert pending(n1) == set()
    refused = sh(n1, "qm set 100 --delete virtio1 --force 1", check=False)
    assert (refused.returncode != 0, "has not released 'virtio1'" in refused.stderr) == (True, True)

    sh(n1, "qm migrate 100 n2 --online --with-local-disks")
    assert "master vmbr0" in sh(n2, "ip link show tap100i0").stdout
    assert (pending(n2), "drive-virtio1" in drives(n2)) == ({"virtio1"}, True)
    sh(n2, "qm monitor 100", input=GRANT.format(slots=1 << VIRTIO1_SLOT))
    wait_for(lambda: not pending(n2), timeout=TIMEOUT, what="qmeventd to record the removal")
    wait_for(lambda: not sh(n2, "ls /mnt/shared/images/100 || true").stdout, timeout=TIMEOUT, what="deletion")

    assert (
        n2.run(["/opt/quorate/.venv/bin/python", "-c", KILLED_AFTER_DEVICE_ADD], check=False).returncode != 0
    )
    wait_for(lambda: not pending(n2), timeout=TIMEOUT, what="qmeventd to complete the hot-plug")
    assert "virtio2: shared:" in sh(n2, "qm config 100 --current 1").stdout
    assert "VM_DEVICE_MISMATCH" not in sh(n2, "pvesh get /nodes/n2/doctor --output-format json").stdout
    sh(n2, "qm reconcile 100; qm migrate 100 n1 --online --with-local-disks")
    assert "drive-virtio2" in drives(n1)
    sh(n1, "qm stop 100; qm destroy 100")


def test_cpu_limit_and_weight_reach_the_scope_of_a_running_vm(nodes):
    n1 = nodes[0]
    show = "systemctl show --value -p CPUQuotaPerSecUSec -p CPUWeight 101.scope"
    sh(n1, "qm create 101 --kvm 0 --memory 16 --freeze 1; qm start 101")
    unlimited = sh(n1, show).stdout
    sh(n1, "qm set 101 --cpulimit 0.5 --cpuunits 70")
    assert set(sh(n1, show).stdout.split()) == {"500ms", "70"}
    sh(n1, "qm set 101 --delete cpulimit,cpuunits")
    assert sh(n1, show).stdout == unlimited
    sh(n1, "qm set 101 --cpulimit 0.5; qm stop 101; qm set 101 --delete cpulimit; qm start 101")
    assert sh(n1, show).stdout == unlimited
    sh(n1, "qm stop 101; qm destroy 101")
