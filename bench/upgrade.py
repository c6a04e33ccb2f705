"""The part `upgrade`: a node's rolling update against the same work by hand, and planning a large cluster."""

from __future__ import annotations

import json
import tempfile
import time
from pathlib import Path

from bench import lines
from bench.measure import Figures, Report
from lab import Lab, Node, wait_for
from lab.cluster import form_cluster, wait_writable
from lab.guests.ha import HaCluster
from lab.guests.updates import ASKS_FOR_REBOOT, UpdateRepository

VMS = (100, 101, 102, 103)
NODES, GUESTS = 32, 5000
SECONDS = 1800
_CONFIG = (
    r"memory: 512\nname: vm$i\nnet0: virtio=BC:24:11:00:00:01,bridge=vmbr0\n"
    r"scsi0: shared:$i/vm-$i-disk-0.raw,size=8G\n"
)
_ADD_GUESTS = f"""for n in $(seq {NODES}); do
    mkdir -p /etc/pve/nodes/node$n/qemu-server
    for i in $(seq $((999 + n)) {NODES} {999 + GUESTS}); do
        printf "{_CONFIG}" > /etc/pve/nodes/node$n/qemu-server/$i.conf
    done
done"""


def upgrade(figures: Figures, rounds: int, report: Report) -> None:
    with tempfile.TemporaryDirectory(dir="/var/tmp") as directory, Lab(nodes=3) as lab:
        form_cluster(lab, token=None)
        first, second, _ = lab.nodes
        cluster, updates = (
            HaCluster(lab, Path(directory)),
            UpdateRepository(Path(directory, "updates"), lab.nodes),
        )
        for vmid in VMS:
            cluster.add_vm(vmid, first, managed=False)
            first.run(["qm", "start", str(vmid)])
        for number in range(1, rounds + 1):
            report(f"updating a node, round {number}")
            updates.release(ASKS_FOR_REBOOT)
            figures.add_value(lines.UPDATE_BY_HAND, _by_hand(lab, first, second))
            updates.release(ASKS_FOR_REBOOT)
            time.sleep(30)  # for the first health report after the boot
            second.run(["pvecm", "upgrade", "start", "--nodes", first.name], timeout=SECONDS)
            started = time.monotonic()
            second.run(["pvecm", "upgrade", "status", "--wait"], timeout=SECONDS)
            figures.add_value(lines.UPDATE_NODE, time.monotonic() - started)
        report(f"creating {GUESTS} VMs")
        first.run(["sh", "-ec", _ADD_GUESTS], timeout=SECONDS)
        source = Path(__file__).with_name("upgrade_plan.py").read_text()
        for _ in range(rounds):
            figures.add_value(lines.UPDATE_PLAN, json.loads(first.python(source, str(NODES), str(GUESTS))))


def _by_hand(lab: Lab, node: Node, other: Node) -> float:
    """Return the seconds of the migrations, APT and the reboot, with nothing in between."""
    node.run(["apt-get", "update"])
    started, boots = time.monotonic(), node.boots
    for vmid in VMS:
        node.run(["qm", "migrate", str(vmid), other.name, "--online"], timeout=SECONDS)
    node.run(["apt-get", "--yes", "dist-upgrade"], timeout=SECONDS)
    node.run(["systemctl", "reboot", "--no-block"], check=False)
    wait_for(lambda: node.boots > boots and node.is_on, timeout=SECONDS, what="the reboot")
    node.wait_booted()
    for member in lab.nodes:
        wait_writable(member)
    for vmid in VMS:
        other.run(["qm", "migrate", str(vmid), node.name, "--online"], timeout=SECONDS)
    return time.monotonic() - started
