"""A guest that counts is moved around while it runs, on real QEMU, and while things break."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from lab import Lab, wait_for
from lab.node import Node
from lab.storage.shared import share
from tests.lab.conftest import Laboratories
from tests.lab.vms.support_counting import Counting, create, left_behind, running_on

VMID = 106
TYPES = ("secure", "insecure", "tls")
MANY_ROUNDS = 7
MIGRATION_SECONDS = 240.0
SETTLE_SECONDS = 120.0
SLOW = ("--bwlimit", "10000")
"""KiB/s, so that memory is on its way for some seconds."""
MEMORY, DISKS = "start migrate command", "starting storage migration"
WORKER = "kill -9 $(printf %d 0x$(grep -m1 qmigrate /var/log/pve/tasks/active | cut -d: -f3))"


@pytest.fixture(scope="module")
def guest(laboratories: Laboratories, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Counting]:
    """On n1 of three nodes, with a disk that n1 alone has and one that all of them see."""
    with laboratories.cluster() as lab:
        first = lab.nodes[0]
        directory: Path = tmp_path_factory.mktemp("shared")
        share(directory, lab.nodes, "/mnt/shared1", lasting=True)
        storage = "dir: shared1\n\tpath /mnt/shared1\n\tcontent images\n\tshared 1\n\n"
        first.write_file("/etc/pve/storage.cfg", storage)
        found = create(lab, VMID, disk="local:0.0625")
        first.run(["qm", "set", str(VMID), "--scsi1", "shared1:0.0625"])
        first.run(["qm", "start", str(VMID)], timeout=120)
        found.wait_until_it_counts()
        yield found


def command(target: Node, *options: str) -> list[str]:
    return ["qm", "migrate", str(VMID), target.name, "--online", "--with-local-disks", *options]


def around(guest: Counting, types: list[str]) -> None:
    """A move for each of the types, from node to node."""
    nodes, guest.pauses, took = guest.lab.nodes, [], []
    first = [node.name for node in nodes].index(*running_on(guest.lab, VMID))
    for here, kind in enumerate(types, first):
        source, target = nodes[here % len(nodes)], nodes[(here + 1) % len(nodes)]
        with guest.observed():
            words, began = command(target, "--migration_type", kind), time.monotonic()
            log = source.run(words, timeout=MIGRATION_SECONDS).stdout
            took.append(time.monotonic() - began)
            guest.wait_until_it_counts()
        assert "migration finished successfully" in log
        assert left_behind(source, VMID) == []
        assert target.run(["qm", "status", str(VMID)]).stdout == "status: running\n"
        guest.take(source, target)
        if len(took) <= len(TYPES):
            print(f"\n{log}")
    moves = f"{len(took)} moves by {', '.join(dict.fromkeys(types))}, {min(took):.1f} to {max(took):.1f} s"
    print(f"\n{moves}; counted to {guest.check()}, longest pause {max(guest.pauses):.2f} s")


@pytest.mark.long
def test_around_the_ring_once(guest: Counting, allow_warnings: Callable[[str], None]) -> None:
    allow_warnings("space of storage")  # a busy machine answers late
    around(guest, list(TYPES))


def abort(source: Node, target: Node, lab: Lab) -> None:
    source.run(["sh", "-c", WORKER.replace("-9", "-TERM")])


def kill_worker(source: Node, target: Node, lab: Lab) -> None:
    source.run(["sh", "-c", WORKER])


def kill_target(source: Node, target: Node, lab: Lab) -> None:
    target.run(["sh", "-c", f"kill -9 $(cat /run/qemu-server/{VMID}.pid)"])


def kill_agent(source: Node, target: Node, lab: Lab) -> None:
    target.run(["pkill", "-9", "-f", "qm.main mtunnel"])


def cut_network(source: Node, target: Node, lab: Lab) -> None:
    lab.cut(target.name)


def power_off(source: Node, target: Node, lab: Lab) -> None:
    target.power_cut()


Fault = Callable[[Node, Node, Lab], None]


def break_while_moving(guest: Counting, moment: str, fault: Fault) -> None:
    """Migrate from n1 to n2, let something break at this line of the log, and wait until all is in order."""
    source, target = guest.lab.nodes[:2]
    log = ""
    with source.start_process(command(target, *SLOW)) as process:
        for line in process.stdout:
            log += line
            if moment in line:
                fault(source, target, guest.lab)
                moment = "(done)"
        assert moment == "(done)", log
        assert process.wait() != 0, log
        guest.lab.heal()
        if not target.is_on:
            target.power_on()
        wait_for(  # here, since what the command started ends with this block
            lambda: running_on(guest.lab, VMID) == ["n1"] and not left_behind(target, VMID),
            timeout=SETTLE_SECONDS,
            what="the guest to run on n1 alone, with nothing left on n2",
            seen=lambda: f"{running_on(guest.lab, VMID)} {left_behind(target, VMID)}\n{log}",
        )


@pytest.mark.parametrize(
    ("moment", "fault"),
    [
        (MEMORY, kill_worker),
        pytest.param(DISKS, abort, marks=pytest.mark.long),
        pytest.param(MEMORY, abort, marks=pytest.mark.long),
        pytest.param(MEMORY, kill_target, marks=pytest.mark.long),
        pytest.param(DISKS, kill_target, marks=pytest.mark.long),
        pytest.param(MEMORY, kill_agent, marks=pytest.mark.long),
        pytest.param(MEMORY, cut_network, marks=pytest.mark.long),
        pytest.param(MEMORY, power_off, marks=pytest.mark.long),
    ],
)
def test_it_goes_on_where_it_was(
    guest: Counting, moment: str, fault: Fault, allow_warnings: Callable[[str], None]
) -> None:
    allow_warnings("space of storage|qmigrate|TOTEM|quorum|leader|member")
    break_while_moving(guest, moment, fault)
    guest.wait_until_it_counts()
    guest.check()
    assert "lock" not in guest.lab.nodes[0].run(["qm", "config", str(VMID)]).stdout


@pytest.mark.long
def test_an_evacuation_and_the_way_back(guest: Counting) -> None:
    """Of three VMs two move, at most two at once; the third one stays with its reason."""
    n1, n2 = guest.lab.nodes[:2]
    n1.run(["qm", "create", "107", "--memory", "16", "--kvm", "0", "--serial1", "/dev/ttyS7"])
    n1.run(["qm", "create", "108", "--memory", "16", "--kvm", "0", "--vga", "none", "--scsi0", "local:0.01"])
    n1.run(["qm", "start", "108"])
    n2.run(["qm", "create", "109", "--memory", "16", "--kvm", "0"])
    options = ["--max-workers", "2", "--with-local-disks"]
    there = n1.run(["pvenode", "migrateall", "n2", *options], timeout=MIGRATION_SECONDS).stdout
    assert "VM 107 stays: Has local resources: serial1\n" in there
    assert "2 moved, 1 stay on this node\n" in there
    assert states(n1) == {"107": "stopped"}
    assert states(n2) == {"106": "running", "108": "running", "109": "stopped"}
    guest.take(n1)
    [back] = re.findall(r"^to bring them back, run on node 'n2': (.*)$", there, re.MULTILINE)
    assert "2 moved, 0 stay on this node\n" in n2.run(back.split(), timeout=MIGRATION_SECONDS).stdout
    assert states(n1) == {"106": "running", "107": "stopped", "108": "running"}
    assert states(n2) == {"109": "stopped"}
    guest.take(n2)
    guest.wait_until_it_counts()
    guest.check()


def states(node: Node) -> dict[str, str]:
    """Of the node's VMs."""
    listed = node.run(["qm", "list"]).stdout
    return dict(re.findall(r"^ *(\d+) .*? (running|paused|stopped) ", listed, re.MULTILINE))


@pytest.mark.long
@pytest.mark.timeout(7200)
@pytest.mark.parametrize("kind", TYPES)
def test_around_the_ring_many_times(
    guest: Counting, kind: str, allow_warnings: Callable[[str], None]
) -> None:
    allow_warnings("space of storage")  # a busy machine answers late
    around(guest, [kind] * 3 * MANY_ROUNDS)


def test_target_with_a_copy_of_the_shared_directory_is_refused(guest: Counting) -> None:
    source = guest.lab.node(*running_on(guest.lab, VMID))
    target = next(node for node in guest.lab.nodes if node.name != source.name)
    target.run(["sh", "-ec", "cp -a /mnt/shared1 /srv/copy; mount --bind /srv/copy /mnt/shared1"])
    try:
        done = source.run(command(target), check=False, timeout=MIGRATION_SECONDS)
    finally:
        target.run(["umount", "--lazy", "/mnt/shared1"])
    assert "does not see the same storage 'shared1'" in done.stdout + done.stderr
    assert list(running_on(guest.lab, VMID)) == [source.name]
