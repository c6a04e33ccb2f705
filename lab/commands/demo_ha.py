"""The end of `./dev demo`: a node loses power, and HA restarts its VM on another."""

from __future__ import annotations

import re
import time

from lab.commands.demo_vm import show_confinement
from lab.errors import LabError
from lab.guests.ha import SETTLE_SECONDS, HaCluster, HaVM
from lab.laboratory import Lab
from lab.node import Node
from lab.nodes.bmc import enable_power_fencing
from lab.progress import Step
from lab.waiting import wait_for

VMID = 102
EARLY_SECONDS = 10
"""By which a failover may beat its prediction, which allows 6 s for a start. This VM needs about one."""
LATE_SECONDS = 5
LATE_COMMANDS = 3
"""A failover runs about as many programs in a row, which a busy machine slows down like any command."""


def protect_a_vm(lab: Lab, node: Node) -> HaVM:
    """Give the cluster shared storage and simulated BMCs, and run a managed VM on ``node``."""
    with Step("Adding shared storage"):
        cluster = HaCluster(lab, lab.record.dir / "ha")
        vm = cluster.add_vm(VMID, node, managed=False, name="protected")
        node.run(["qm", "start", str(VMID)])
    with Step("Adding a BMC for each node"):
        enable_power_fencing(lab.record, node)
    protect = ["ha-manager", "protect", str(VMID)]
    with Step("Waiting until all nodes report the storage"):
        wait_for(
            lambda: not re.search("blocker|storage", node.run([*protect, "--dry-run"], check=False).stdout),
            timeout=SETTLE_SECONDS,
            period=1,
            what="a dry run without blockers",
            seen=lambda: node.run([*protect, "--dry-run"], check=False).stdout,
        )
    _show(node, *protect)
    cluster.wait_started(vm, node)
    return vm


def pull_the_plug(vm: HaVM, node: Node) -> None:
    """Raises LabError if the VM does not come back as predicted, runs twice, or has lost a flushed write."""
    survivor = vm.cluster.nodes[0]
    _show(survivor, "ha-manager", "what-if", node.name)
    protection = ["ha-manager", "protection", str(VMID)]
    with Step("Waiting until power fencing has settled"):
        wait_for(
            lambda: "settled" not in survivor.run(protection, check=False).stdout,
            timeout=SETTLE_SECONDS,
            period=1,
            what="the end of the hold-off",
        )
    started = time.monotonic()
    survivor.run(["ha-manager", "fence", "test", node.name])
    prediction = _show(survivor, *protection, check=False)
    slack = LATE_SECONDS + LATE_COMMANDS * (time.monotonic() - started)
    if (match := re.search(r"restarts on \S+ in about (\d+) s", prediction)) is None:
        raise LabError(f"No failover is predicted for VM {VMID}.")
    predicted = int(match[1])
    node.power_cut()
    started = time.monotonic()
    with Step(f"Waiting until {node.name} is fenced"):
        owner, _ = vm.wait_for_failover(node)
    seconds = time.monotonic() - started
    vm.cluster.wait_started(vm, owner)
    writes = vm.verify(owner)
    _show(survivor, "ha-manager", "status")
    print(f"  VM {VMID} wrote again on {owner.name} {seconds:.0f} s after the power loss.")
    if not predicted - EARLY_SECONDS <= seconds <= predicted + slack:
        raise LabError(f"The failover took {seconds:.0f} s, but about {predicted} s were predicted.")
    print(f"  None of its {writes} flushed writes was lost. Without a BMC, fencing takes about two minutes.")
    show_confinement(owner, VMID)


def _show(node: Node, *argv: str, check: bool = True) -> str:
    print(f"root@{node.name}:~# {' '.join(argv)}", flush=True)
    output = node.run(argv, timeout=2 * SETTLE_SECONDS, check=check).stdout
    print(output, end="", flush=True)
    return output
