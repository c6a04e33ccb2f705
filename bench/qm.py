"""The part `qm`: CPU time of ``qm status`` against the last release, and what ``qm start`` adds to QEMU."""

from __future__ import annotations

import shlex
import subprocess
import sys

from bench import lines
from bench.agents import HERE, NODE_PYTHON
from bench.compare import clone_of
from bench.measure import Figures, Report
from lab import Lab, Node, wait_for
from lab.cluster import form_cluster
from lab.shared import share

RELEASE = "824094b"
RELEASE_SOURCES = "/mnt/release"
PYTHON = "/opt/quorate/.venv/bin/python"
VMID = "100"
HARDWARE = (
    "--memory 512 --kvm 0 --freeze 1 --scsihw virtio-scsi-pci --scsi0 local:1,format=qcow2"
    " --net0 virtio,bridge=bench0"
)
"""The guest stays paused, so that it takes no CPU time from the commands."""


def qm(figures: Figures, rounds: int, report: Report) -> None:
    """Each round measures both sides of each comparison in turn."""
    report("a node for qm")
    with clone_of(RELEASE) as release, Lab(nodes=1) as lab:
        subprocess.run([sys.executable, "-m", "compileall", "-q", release / "src"], check=True)
        form_cluster(lab, token=None)
        (node,) = lab.nodes
        share(release / "src", [node], RELEASE_SOURCES)
        node.run(["ip", "link", "add", "bench0", "up", "type", "bridge"])
        node.run(["qm", "create", VMID, *HARDWARE.split()])
        node.run(["mkdir", "-p", "/run/qemu-server"])
        _round(Figures(), node)  # fills the caches
        for number in range(1, rounds + 1):
            report(f"qm, round {number}")
            _round(figures, node)


def _round(figures: Figures, node: Node) -> None:
    _, alone = _timed(node, shlex.split(node.run(["qm", "showcmd", VMID]).stdout))
    _stop(node)
    _, started = _timed(node, ["qm", "start", VMID])
    figures.add(lines.QEMU_START, alone)
    figures.add(lines.QM_START, started - alone)
    released = ["env", f"PYTHONPATH={RELEASE_SOURCES}", PYTHON, "-c", "from quorate.cli.qm import *; entry()"]
    figures.add(lines.QM_STATUS_BEFORE, _timed(node, [*released, "status", VMID])[0])
    figures.add(lines.QM_STATUS, _timed(node, ["qm", "status", VMID])[0])
    _stop(node)


def _stop(node: Node) -> None:
    """Also wait for the cleanup that follows, which would run beside the next measurement."""
    node.run(["qm", "stop", VMID])
    jobs = ["systemctl", "list-units", "--plain", "--no-legend", "--state=activating,deactivating"]
    wait_for(lambda: not node.run(jobs).stdout.strip(), timeout=60, what="the VM's cleanup")


def _timed(node: Node, argv: list[str]) -> tuple[float, float]:
    """CPU seconds and wall seconds."""
    output = node.run([NODE_PYTHON, "-c", (HERE / "node_time.py").read_text(), *argv]).stdout
    used, took = map(float, output.split()[-2:])
    return used, took
