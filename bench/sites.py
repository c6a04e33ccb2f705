"""The part `sites`: two sites of one node, joined by 100 Mbit/s with a 40 ms round trip and 0.1 % loss."""

from __future__ import annotations

import json
import os
import random
import statistics
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import Any

from bench import site_lines as lines
from bench.measure import Figures, Report
from lab import Lab, LabError, wait_for
from lab.cluster import wait_writable
from lab.guests.checking_guest import Pace, check_disks
from lab.guests.checking_vm import CheckingVM, install
from lab.node import Node, Process

DATA = 1 << 30
SCATTERED_WRITES = 10_000
CUTS_PER_ROUND = 4
IDLE_GUESTS = 30
IDLE_SECONDS = 60
PACE = Pace(working_set_mib=1, pages_per_step=128, ticks_per_step=25)
WAN = """ip link set eth0 gso_max_segs 1
tc qdisc replace dev eth0 root tbf rate 100mbit burst 128k latency 50ms
nft 'add table inet wan; add chain inet wan in { type filter hook input priority 0; }
add rule inet wan in iifname eth0 numgen random mod 1000 0 drop'"""
"""Without segmentation offload, so that single packets are lost and each one's headers are counted."""
WRITE = """
import json, os, random, socket, sys
vmid, count, length, size = map(int, sys.argv[1:])
with socket.socket(socket.AF_UNIX) as qmp:
    qmp.connect(f"/run/qemu-server/{vmid}.qmp")
    replies = qmp.makefile()
    def ask(name, **arguments):
        qmp.sendall(json.dumps({"execute": name, "arguments": arguments}).encode())
        return next(each for each in map(json.loads, replies) if each.keys() & {"return", "error"})["return"]
    ask("qmp_capabilities")
    for index in random.sample(range(size // length), count):
        with open("/dev/shm/block", "wb") as file:
            file.write(os.urandom(length))
        write = f'qemu-io drive-scsi0 "write -q -s /dev/shm/block {index * length} {length}"'
        assert not ask("human-monitor-command", **{"command-line": write})
"""
"""Writes random data through a running VM's QEMU, so that its dirty bitmaps see it."""
_IMAGE = "/var/lib/vz/images/200/vm-200-disk-0.*"
_CGROUPS = ("system.slice/pve-sites.service", "system.slice/pve-cluster.service", "qemu.slice")
"""The daemon with its children, and all that it queries."""


def sites(figures: Figures, rounds: int, report: Report, only: str | None = None) -> None:
    steps: dict[str, Callable[[Lab], None]] = {
        "traffic": lambda lab: _traffic(figures, lab, report),
        "power cuts": lambda lab: _power_cuts(figures, lab, CUTS_PER_ROUND * rounds, report),
        "idle guests": lambda lab: _idle(figures, lab, report),
    }
    for name, step in steps.items():
        if (only or "") in name:
            report(f"two sites: {name}")
            with _paired_sites() as lab:
                step(lab)


@contextmanager
def _paired_sites() -> Iterator[Lab]:
    with Lab(nodes=2) as lab:
        home, away = lab.nodes
        for node in lab.nodes:
            _prepare(node)
        lab.delay(away.name, 20)
        token = away.run(["pvesr", "site", "invite", "home"]).stdout.strip()
        home.run(["pvesr", "site", "join", "away", token])
        yield lab


def _traffic(figures: Figures, lab: Lab, report: Report) -> None:
    home, away = lab.nodes
    _sh(home, f"qm create 200 --kvm 0 --memory 32 --freeze 1 --scsi0 local:{DATA / (1 << 30)}")
    for node in lab.nodes:  # a confined QEMU could not read the data to write
        _sh(node, "mkdir -p /etc/pve/confinement; touch /etc/pve/confinement/disabled")
    _sh(home, f"head -c {DATA} /dev/urandom | dd of=$(ls {_IMAGE}) conv=notrunc")
    _sh(home, "qm start 200")
    before, began = _bytes(lab), time.monotonic()
    with home.start_process(["ha-manager", "protect", "200", "--site", "away"]) as task:
        while task.poll() is None:
            is_cut = (time.monotonic() - began) % 30 >= 20
            if is_cut != bool(lab.faults().groups):
                lab.split([[home.name], [away.name]]) if is_cut else lab.heal(home.name)
            time.sleep(0.1)
        _finish(task)
    lab.heal(home.name)
    figures.add_value(lines.FIRST_COPY, (traffic := _bytes(lab) - before) / DATA)
    report(f"first copy: {traffic} bytes in {time.monotonic() - began:.0f} s")

    before, began = _bytes(lab), time.monotonic()
    _write(home, SCATTERED_WRITES, 4096)
    _await_sent(home, 200)
    figures.add_value(lines.SCATTERED, (traffic := _bytes(lab) - before) / (SCATTERED_WRITES * 4096))
    report(f"scattered writes: {traffic} bytes in {time.monotonic() - began:.0f} s")

    home.power_cut()
    _sh(away, "qm set 200 --skiplock 1 --freeze 1; pvesr site takeover 200 --force")
    _write(away, DATA // 100 >> 16, 1 << 16)
    home.power_on()
    _prepare(home)
    wait_for(lambda: _status(home).get(200, {}).get("role") == "deposed", timeout=120, what="contact")
    before, began = _bytes(lab), time.monotonic()
    _sh(away, "ha-manager protect 200 --site home; qm stop 200")
    _sh(home, "pvesr site takeover 200")
    figures.add_value(lines.FAILBACK, (traffic := _bytes(lab) - before) / DATA * 100)
    report(f"failback: {traffic} bytes in {time.monotonic() - began:.0f} s")
    digest = f"qemu-img convert {_IMAGE} /var/tmp/raw; sha256sum /var/tmp/raw"
    if _sh(home, digest) != _sh(away, digest):
        raise LabError("The disks of the two sites differ after the failback.")


def _power_cuts(figures: Figures, lab: Lab, count: int, report: Report) -> None:
    home, away = lab.nodes
    vms, losses = [CheckingVM([home], vmid, kvm=False) for vmid in (101, 102, 103)], []
    for vm in vms:
        vm.create(home, pace=PACE, cpu="qemu64", virtio0="local:0.015625")
    _sh(home, "ha-manager protect 101 102 103 --site away")
    for _ in range(count):
        if not home.is_on:
            home.power_on()
            _prepare(home)
        with ThreadPoolExecutor() as pool:
            [*pool.map(lambda vm: vm.start(home), vms)]
        history = [(time.monotonic(), [vm.acknowledged() for vm in vms])]
        _await_sent(home, *(vm.vmid for vm in vms))
        end = time.monotonic() + 6 + random.uniform(0, 4)  # at any moment between two runs
        while time.monotonic() < end:
            history.append((time.monotonic(), [vm.acknowledged() for vm in vms]))
            time.sleep(0.25)
        cut = time.monotonic()
        home.power_cut()
        time.sleep(2)  # a commit may be on its way
        for index, vm in enumerate(vms):
            step = check_disks(CheckingVM([away], vm.vmid).read_disks(away), acknowledged=0)
            losses.append(cut - max((at for at, steps in history if steps[index] <= step), default=0))
        report(f"lost {', '.join(f'{each:.1f}' for each in losses[-len(vms) :])} s, at a load of {_load()}")
    report(f"median loss: {statistics.median(losses):.1f} s")
    figures.add_value(lines.LOSS, max(losses))
    for vm in (CheckingVM([away], each.vmid, kvm=False) for each in vms):
        vm.forget_reports()
        away.run(["qm", "set", str(vm.vmid), "--skiplock", "1", "--args", vm.arguments(PACE)])
        began = time.monotonic()
        with away.start_process(["pvesr", "site", "takeover", str(vm.vmid), "--force"]) as task:
            wait_for(vm.acknowledged, timeout=120, period=0.1, what="the guest's first write")
            figures.add_value(lines.TAKEOVER, time.monotonic() - began)
            _finish(task)
        _sh(away, f"qm stop {vm.vmid}")


def _idle(figures: Figures, lab: Lab, report: Report) -> None:
    home = lab.nodes[0]
    vmids = " ".join(map(str, range(300, 300 + IDLE_GUESTS)))
    create = "qm create $id --kvm 0 --memory 32 --vga none --freeze 1 --scsi0 local:0.004"
    _sh(home, f"for id in {vmids}; do {create}; qm start $id; done; ha-manager protect {vmids} --site away")
    time.sleep(20)
    before, began = _bytes(lab), time.monotonic()
    used = _cpu_percent(lab)
    figures.add_value(lines.IDLE_TRAFFIC, (_bytes(lab) - before) / (time.monotonic() - began) / 1000)
    for node in lab.nodes:
        node.systemctl("stop", "pve-sites")
    without = _cpu_percent(lab)
    for (node, cgroup), percent in used.items():
        report(f"{node} {cgroup}: {percent:.2f} %, and {without[node, cgroup]:.2f} % without pve-sites")
    figures.add_value(lines.IDLE_CPU, sum(used.values()) - sum(without.values()))
    report(f"at a load of {_load()}")


def _prepare(node: Node) -> None:
    wait_writable(node)
    install(node)
    _sh(node, WAN)


def _finish(task: Process) -> None:
    if task.wait():
        raise LabError(task.stdout.read())


def _write(node: Node, count: int, length: int) -> None:
    node.run(["python3", "-c", WRITE, "200", str(count), str(length), str(DATA)], timeout=600)


def _await_sent(node: Node, *vmids: int) -> None:
    """Wait until the standbys have what their guests had at this call."""
    began = time.monotonic()

    def is_sent() -> bool:
        elapsed, rows = time.monotonic() - began, _status(node)
        return all(rows.get(vmid, {}).get("loss", elapsed) + 1 < elapsed for vmid in vmids)

    wait_for(is_sent, timeout=300, period=0.5, what=f"a run of the guests {vmids}")


def _status(node: Node) -> dict[int, dict[str, Any]]:
    output = node.run(["pvesr", "site", "status", "--output-format", "json"], check=False).stdout
    return {row["vmid"]: row for row in json.loads(output or "{}").get("guests", ())}


def _cpu_percent(lab: Lab) -> dict[tuple[str, str], float]:
    """Return the share of a core that each node's `_CGROUPS` use during `IDLE_SECONDS`."""

    def microseconds(node: Node, cgroup: str) -> int:
        return int(_sh(node, f"cat /sys/fs/cgroup/{cgroup}/cpu.stat || echo none 0").split()[1])

    before = {(node, cgroup): microseconds(node, cgroup) for node in lab.nodes for cgroup in _CGROUPS}
    time.sleep(IDLE_SECONDS)
    return {
        (node.name, cgroup): (microseconds(node, cgroup) - used) / IDLE_SECONDS / 1e4
        for (node, cgroup), used in before.items()
    }


def _bytes(lab: Lab) -> int:
    """Return what both nodes have sent, with all headers and with the packets that were lost."""
    return sum(int(node.read_file("/sys/class/net/eth0/statistics/tx_bytes")) for node in lab.nodes)


def _load() -> str:
    return f"{os.getloadavg()[0]:.1f}"


def _sh(node: Node, script: str) -> str:
    return node.run(["sh", "-ec", script], timeout=900).stdout
