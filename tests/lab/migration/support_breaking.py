"""Holds a migration at a chosen point, lets something fail there, and says what came of it.

Nothing in the product helps with that. Disks and memory travel slowly because of a limit; the other phases
are held open by stopping a process of the node that they have to wait for.
"""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from lab import wait_for
from lab.cluster import wait_started
from lab.node import Node, Process
from lab.waiting import WaitTimeoutError
from tests.lab.vms.support_counting import DISK_MIB, Counting, left_behind

SLOW = ("--bwlimit", "15000")
"""KiB/s, so that disks and memory are on their way for some seconds."""
OUTAGE_SECONDS = 15.0
"""Longer than SSH and the cluster take to notice that a node is gone."""
HOLD_SECONDS = 60.0
SETTLE_SECONDS = 180.0
HELD = 2
RECORDS = "/var/lib/pve-manager/migrations"
FILESYSTEM = "pve-cluster.service"
LAST_LOG = "$(ls -t /var/log/pve/tasks/?/UPID*:qmigrate:* | head -n 1)"
IMAGES = "/var/lib/vz/images"
RULES = """table inet outage {
  chain in { type filter hook input priority 0; udp dport 5405 drop; }
  chain out { type filter hook output priority 0; udp dport 5405 drop; }
}
"""


class Case:
    """One migration of the guest. The lab's last node looks on."""

    def __init__(self, guest: Counting, source: Node, target: Node) -> None:
        self.lab, self.vmid = guest.lab, guest.vmid
        self.source, self.target = source, target
        self.log = ""
        self.held: list[Callable[[], object]] = []
        """What lets the migration go on, once the fault is there."""
        self.broken: list[Callable[[], object]] = []
        """What ends the fault."""

    def run(self, phase: str, fault: str) -> str:
        """Where the guest is in the end, once nothing of the migration is left on any node."""
        words = ["qm", "migrate", str(self.vmid), self.target.name, "--online", "--with-local-disks", *SLOW]
        wait_started(self.lab.nodes)  # the case before may have cut one off
        try:
            with PHASES[phase](self, words) as process:
                FAULTS[fault](self)
                undo(self.held)
                with suppress(subprocess.TimeoutExpired):
                    process.wait(OUTAGE_SECONDS)
                self.repair()
                self.log += process.stdout.read()
                return self.result()  # here: who settles a killed migration would end with this block
        finally:
            undo(self.held)
            self.repair()

    def repair(self) -> None:
        undo(self.broken)
        self.lab.heal()
        self.lab.power_on([node.name for node in self.lab.nodes if not node.is_on])

    def read_until(self, process: Process, text: str) -> None:
        """Read the migration's log up to a line with this text."""
        for line in process.stdout:
            self.log += line
            if text in line:
                return
        raise AssertionError(f"The migration ended before '{text}':\n{self.log}")

    def result(self) -> str:
        """Waits until all is in order: one owner, nothing elsewhere, no lock, no record."""
        seen: dict[str, list[str]] = {}

        def settled() -> str:
            seen.update({node.name: left_behind(node, self.vmid) for node in self.lab.nodes})
            roles = {self.source.name: "source", self.target.name: "target"}
            script = (
                f"cd /etc/pve/nodes; ls */qemu-server/{self.vmid}.conf; cat */qemu-server/{self.vmid}.conf"
            )
            place, _, conf = self.lab.nodes[2].run(["sh", "-c", script]).stdout.partition("\n")
            owner = place.partition("/")[0]
            there = [each for each in seen[owner] if is_left_over(each, conf)]
            if there or "\nlock:" in f"\n{conf}" or any(seen[name] for name in seen if name != owner):
                return ""
            return (
                roles[owner] if any("qemu-system" in each for each in seen[owner]) else f"{roles[owner]}, off"
            )

        return wait_for(
            settled,
            timeout=SETTLE_SECONDS,
            what="a guest on one node, and nothing on the others",
            seen=lambda: f"{seen}\n{self.log}",
        )


def is_left_over(found: str, conf: str) -> bool:
    """Whether it does not belong to a guest that is at home here."""
    if found.startswith(f"{IMAGES}/"):
        return Path(found).name not in conf
    return found.endswith(".migrate") or found.startswith(RECORDS)


# -- phases ---------------------------------------------------------------------------------------------


@contextmanager
def preparing(case: Case, words: list[str]) -> Iterator[Process]:
    """The target cannot start the guest's process, since somebody has the guest's lock there."""
    lock = case.target.start_process(["flock", f"/var/lock/qemu-server/lock-{case.vmid}.conf", "sleep", "60"])
    case.held.append(lock.kill)
    with case.source.start_process(words) as process:
        case.read_until(process, "starting VM")
        yield process


@contextmanager
def copying(case: Case, words: list[str]) -> Iterator[Process]:
    with case.source.start_process(words) as process:
        case.read_until(process, "start migration to nbd:")
        yield process


@contextmanager
def sending(case: Case, words: list[str]) -> Iterator[Process]:
    with case.source.start_process(words) as process:
        case.read_until(process, "start migrate command")
        yield process


@contextmanager
def handing_over(case: Case, words: list[str]) -> Iterator[Process]:
    """All has arrived; the move of the guest's file waits for the source's /etc/pve."""
    with sending(case, words) as process:
        hold(case, case.source, FILESYSTEM)
        try:
            wait_for(
                lambda: record(case.target, case.vmid, "arriving").get("stage") == HELD,
                timeout=HOLD_SECONDS,
                what="the whole guest on the target",
                period=0.01,
                seen=lambda: case.source.run(["sh", "-c", f"cat {LAST_LOG}"]).stdout,
            )
        except WaitTimeoutError:
            undo(case.held)  # or the tests that follow would fail too
            raise
        yield process


@contextmanager
def cleaning_up(case: Case, words: list[str]) -> Iterator[Process]:
    """The guest runs on the target; its old process does not end."""
    with handing_over(case, words) as process:
        moving = case.held.pop()
        hold(case, case.source, f"{case.vmid}.scope")
        moving()
        wait_for(
            lambda: not record(case.target, case.vmid, "arriving"),
            timeout=HOLD_SECONDS,
            what="the guest to run on the target",
            period=0.01,
        )
        yield process


def hold(case: Case, node: Node, unit: str) -> None:
    """Stop a unit's processes between two instructions."""
    node.systemctl("kill", "-s", "STOP", unit)
    case.held.append(lambda: node.is_on and node.systemctl("kill", "-s", "CONT", unit, check=False))


def record(node: Node, vmid: int, kind: str) -> dict[str, object]:
    """What the node has written down of the migration."""
    try:
        return dict(json.loads(Path(f"/proc/{node.init}/root{RECORDS}/{vmid}.{kind}").read_text()))
    except FileNotFoundError:
        return {}


PHASES = {
    "Prepare": preparing,
    "Copy disks": copying,
    "Transfer memory": sending,
    "Switch over": handing_over,
    "Clean up": cleaning_up,
}


@contextmanager
def small_storage(node: Node) -> Iterator[None]:
    """The node's local disks get a place that can be filled up."""
    node.run(["mkdir", "-p", IMAGES])
    node.run(["mount", "-t", "tmpfs", "-o", f"size={DISK_MIB * 2}m", "tmpfs", IMAGES])
    try:
        yield
    finally:
        node.run(["umount", "-l", IMAGES])


# -- faults ---------------------------------------------------------------------------------------------


def fill_storage(case: Case) -> None:
    case.target.run(["sh", "-c", f"cat /dev/zero > {IMAGES}/filler"], check=False)
    case.broken.append(lambda: case.target.run(["rm", f"{IMAGES}/filler"]))


def cut_network(case: Case) -> None:
    case.lab.cut(case.target.name)


def cut_corosync(case: Case, node: Node) -> None:
    """Corosync alone: everything else still gets through."""
    node.run(["nft", "-f", "-"], input=RULES)
    case.broken.append(lambda: node.run(["nft", "delete", "table", "inet", "outage"]))
    wait_for(
        lambda: re.search(r"Quorate: +No", node.run(["corosync-quorumtool", "-s"], check=False).stdout),
        timeout=HOLD_SECONDS,
        what=f"{node.name} to lose quorum",
    )


def kill(node: Node, which: str, number: str = "-KILL") -> None:
    node.run(["sh", "-c", f"kill {number} $({which})"])


def signal_worker(case: Case, number: str) -> None:
    kill(case.source, "printf %d 0x$(grep -m1 :qmigrate: /var/log/pve/tasks/active | cut -d: -f3)", number)


def kill_qemu(case: Case, node: Node) -> None:
    kill(node, f"cat /run/qemu-server/{case.vmid}.pid")


FAULTS: dict[str, Callable[[Case], None]] = {
    "target full": fill_storage,
    "network cut": cut_network,
    "source without quorum": lambda case: cut_corosync(case, case.source),
    "target without quorum": lambda case: cut_corosync(case, case.target),
    "abort": lambda case: signal_worker(case, "-TERM"),
    "worker killed": lambda case: signal_worker(case, "-KILL"),
    "agent killed": lambda case: kill(case.target, f"pgrep -f 'qm.main [m]tunnel {case.vmid}'"),
    "source's QEMU killed": lambda case: kill_qemu(case, case.source),
    "target's QEMU killed": lambda case: kill_qemu(case, case.target),
    "source loses power": lambda case: case.source.power_cut(),
    "target loses power": lambda case: case.target.power_cut(),
}


def undo(steps: list[Callable[[], object]]) -> None:
    while steps:
        steps.pop()()
