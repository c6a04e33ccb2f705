"""The end of `./dev demo`: a node loses power, and HA restarts its VM on another."""

from __future__ import annotations

import re
import time

from lab.guests.ha import SETTLE_SECONDS, HaCluster, HaVM
from lab.laboratory import Lab
from lab.node import Node
from lab.nodes.bmc import enable_power_fencing
from lab.progress import Step
from lab.waiting import wait_for

VMID = 102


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
    """Raises LabError if the VM does not come back, runs twice, or has lost a flushed write."""
    survivor = vm.cluster.nodes[0]
    _show(survivor, "ha-manager", "what-if", node.name)
    node.power_cut()
    started = time.monotonic()
    with Step(f"Waiting until {node.name} is fenced"):
        owner, _ = vm.wait_for_failover(node)
    seconds = time.monotonic() - started
    vm.cluster.wait_started(vm, owner)
    writes = vm.verify(owner)
    _show(survivor, "ha-manager", "status")
    print(f"  VM {VMID} wrote again on {owner.name} {seconds:.0f} s after the power loss.")
    print(f"  None of its {writes} flushed writes was lost. Without a BMC, fencing takes about two minutes.")


def _show(node: Node, *argv: str) -> None:
    print(f"root@{node.name}:~# {' '.join(argv)}", flush=True)
    print(node.run(argv, timeout=2 * SETTLE_SECONDS).stdout, end="", flush=True)
