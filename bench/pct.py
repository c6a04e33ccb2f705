"""The part `pct`: ``pct create`` and ``pct start`` against tar and LXC, and pvestatd with 100 containers."""

from __future__ import annotations

import base64
import json
import time
from concurrent.futures import ThreadPoolExecutor

from bench import lines
from bench.agents import HERE, NODE_PYTHON
from bench.measure import Figures, Report
from bench.pct_migration import measure_downtime
from lab import Lab, Node, wait_for
from lab.cluster import form_cluster
from lab.guests.debian_container import ensure_busybox_template, ensure_debian_template
from quorate.guests.lxc.jail.unpack import TAR_FLAGS

CONTAINERS = 100
TIMEOUT = 300
CYCLE = 10.0
"""Seconds between two rounds of pvestatd."""
CYCLES = 3
"""Measured together: the disk usage is queried in every third round."""
PREPARE = """
ip link add bench0 up type bridge
base64 -d > /root/template.tar.zst
pvesm set local --content rootdir
"""
CREATE = "pct create $0 /root/template.tar.zst --rootfs local:$1 --net0 name=eth0,bridge=bench0,ip=manual"
PLAIN_CONFIG = r"""
mkdir /var/lib/lxc/plain /root/plain
mount -o loop /var/lib/vz/images/100/vm-100-disk-0.raw /root/plain
cp -a /root/plain /var/lib/lxc/plain/rootfs
umount /root/plain
grep -v '^lxc\.\(hook\|net\|rootfs\|cgroup\.dir\)' /var/lib/lxc/100/config > /var/lib/lxc/plain/config
printf 'lxc.%s\n' 'rootfs.path = /var/lib/lxc/plain/rootfs' 'net.0.type = veth' 'net.0.link = bench0' \
    >> /var/lib/lxc/plain/config
"""
"""The same container for LXC alone: on a directory, and with a veth that LXC creates."""


def pct(figures: Figures, rounds: int, report: Report, *, only: str = "") -> None:
    """``only``: ``create``, ``start``, ``cycle`` or ``downtime``."""
    if only in "create":
        report("a node for pct create")
        with Lab(nodes=1) as lab:
            prepare_nodes(lab)
            _measure_creation(figures, lab.nodes[0], rounds, report)
    if only in "start":
        report("a node for pct")
        with Lab(nodes=1) as lab:
            prepare_nodes(lab)
            _measure_starts(figures, lab.nodes[0], rounds, report)
    if only in "cycle":
        report(f"three nodes with {CONTAINERS} containers")
        with Lab(nodes=3) as lab:
            prepare_nodes(lab)
            _measure_cycles(figures, lab, rounds, report)
    if only in "downtime":
        measure_downtime(figures, rounds, report)


def prepare_nodes(lab: Lab) -> None:
    form_cluster(lab, token=None)
    template = base64.b64encode(ensure_busybox_template().read_bytes()).decode()
    for node in lab.nodes:
        node.run(["sh", "-ec", PREPARE], input=template)


def _measure_creation(figures: Figures, node: Node, rounds: int, report: Report) -> None:
    """Both unpack into a directory of the same file system. Only ``pct`` waits until that is on disk."""
    template = "/root/debian.tar.zst"
    content = base64.b64encode(ensure_debian_template().read_bytes()).decode()
    node.run(["sh", "-ec", f"base64 -d > {template}"], input=content, timeout=180)
    for number in range(1, rounds + 1):
        report(f"pct create, round {number}")
        target = f"/var/lib/vz/plain-{number}"
        node.run(["mkdir", "-p", target])
        alone = timed(node, ["tar", "-x", "-f", template, "-C", target, *TAR_FLAGS])
        node.run(["sync", "-f", target], timeout=TIMEOUT)
        ours = timed(node, ["pct", "create", str(100 + number), template, "--rootfs", "local:0"])
        figures.add(lines.UNTAR, alone[0])
        figures.add(lines.PCT_CREATE, ours[0])
        figures.add_value(lines.PCT_CREATE_RATIO, ours[0] / alone[0])
        figures.add_value(lines.PCT_CREATE_WALL, ours[1] / alone[1])


def _measure_starts(figures: Figures, node: Node, rounds: int, report: Report) -> None:
    node.run(["sh", "-ec", f"{CREATE}; pct start $0; pct stop $0; {PLAIN_CONFIG}", "100", "0.1"], timeout=180)
    for number in range(1, rounds + 1):
        report(f"pct start, round {number}")
        alone = timed(node, ["lxc-start", "--name", "plain"])
        node.run(["lxc-stop", "--name", "plain", "--kill"])
        ours = timed(node, ["pct", "start", "100"])
        node.run(["pct", "stop", "100"])
        figures.add(lines.LXC_START, alone[1])
        figures.add(lines.PCT_START, ours[1] - alone[1])
        figures.add(lines.PCT_START_CPU, ours[0] - alone[0])


def _measure_cycles(figures: Figures, lab: Lab, rounds: int, report: Report) -> None:
    """The figure is the sum of the three daemons, with the programs that they run."""

    def fill(index: int) -> None:
        for vmid in range(100 + index, 100 + CONTAINERS, len(lab.nodes)):
            lab.nodes[index].run(["sh", "-ec", f"{CREATE} --start 1", str(vmid), "0"], timeout=300)

    def reported() -> int:
        argv = ["pvesh", "get", "/cluster/resources", "--type", "vm", "--output-format", "json"]
        rows = json.loads(lab.nodes[0].run(argv).stdout)
        return sum(row["status"] == "running" and row["disk"] > 0 for row in rows)

    def used() -> float:
        return sum(cpu_seconds(node, "system.slice/pvestatd.service") for node in lab.nodes)

    with ThreadPoolExecutor() as pool:
        list(pool.map(fill, range(len(lab.nodes))))
    wait_for(lambda: reported() == CONTAINERS, timeout=180, what="the usage of all containers", period=5)
    for number in range(1, rounds + 1):
        report(f"status cycle, round {number}")
        before, began = used(), time.monotonic()
        time.sleep(CYCLES * CYCLE)
        figures.add(lines.CONTAINER_CYCLE, (used() - before) / ((time.monotonic() - began) / CYCLE))


def timed(node: Node, argv: list[str]) -> tuple[float, float]:
    """Return CPU seconds of the whole node, since a task and a unit do the work, and wall seconds."""
    before = cpu_seconds(node, "")
    output = node.run([NODE_PYTHON, "-c", (HERE / "node_time.py").read_text(), *argv], timeout=TIMEOUT).stdout
    return cpu_seconds(node, "") - before, float(output.split()[-1])


def cpu_seconds(node: Node, cgroup: str) -> float:
    return int(node.read_file(f"/sys/fs/cgroup/{cgroup}/cpu.stat").split()[1]) / 1e6
