"""Chooses the next steps: work on a guest, a fault, or a repair that the guides describe. No I/O."""

from tests.lifetime.operations import OPERATIONS, places
from tests.lifetime.steps import Step
from tests.lifetime.world import NODES

SERVICES = ("corosync", "pve-cluster", "pvestatd", "pvescheduler", "qmeventd", "pve-ha-crm", "pve-ha-lrm")
MIN_VMS, MIN_CONTAINERS = 3, 1
FAULT_RATE, HEALING_RATE, INTERRUPT_RATE = 0.12, 0.3, 0.25


def next_step(rng, world, durations):
    """``durations``: the seconds that each operation last took, to place interrupts within it."""
    if (due := list(repairs(world))) and rng.random() < 0.7:
        return rng.choice(due)
    if (ends := list(healing(world))) and rng.random() < HEALING_RATE:
        return rng.choice(ends)
    step = _creation(rng, world)
    if step is None and (rng.random() < FAULT_RATE or not reachable(world)):
        return _fault(rng, world)
    step = step or _work(rng, world)
    if OPERATIONS[step.name].is_task and step.name in durations and rng.random() < INTERRUPT_RATE:
        how = rng.choice(["stop", "stop", "kill", "kill", *["power"] * (not world.down)])
        return step._replace(interrupt=how, delay=round(durations[step.name] * rng.uniform(0.4, 1), 2))
    return step


def reachable(world):
    return [
        seen for vmid, seen in world.view.guests.items() if vmid in world.guests and seen.node != world.down
    ]


def writes(rng, world):
    """Yield the guests' own work between two steps."""
    for seen in reachable(world):
        if seen.process == "running" and seen.vmid not in world.doomed and seen.node not in world.full:
            yield from (Step("write", (seen.vmid, key)) for key in seen.disks if rng.random() < 0.5)


def repairs(world):
    """Yield the first repair that each guest needs."""
    for seen in reachable(world):
        states = {name: values.get("snapstate", "lost") for name, values in seen.snapshots.items()}
        if seen.lock:
            yield Step("unlock", (seen.vmid,))
        elif seen.service.get("state") == "error":
            yield Step("request", (seen.vmid, "disabled"))
        elif seen.vmid in world.doomed:
            yield Step("destroy", (seen.vmid,))
        elif seen.pending:
            yield Step("revert", (seen.vmid, ",".join(seen.pending)))
        elif broken := [name for name, state in states.items() if state != "lost" or name == "vzdump"]:
            yield Step("force-delsnapshot", (seen.vmid, broken[0]))


def healing(world):
    if world.down:
        yield Step("return", (world.down,))
    if world.full and world.down not in world.full:
        yield Step("free", world.full)
    if world.maintenance and world.maintenance != world.down:
        yield Step("maintenance", (world.maintenance, "disable"))


def _creation(rng, world):
    kinds = [world.view.guests[vmid].is_vm for vmid in world.guests]
    for vm, minimum in ((True, MIN_VMS), (False, MIN_CONTAINERS)):
        if kinds.count(vm) < minimum:
            vmid = world.free_id(vm=vm)
            return Step("create", (vmid, rng.choice(world.view.online), rng.choice(places(world, vmid))))
    return None


def _work(rng, world):
    held = [
        vmid for vmid in world.guests if "accept-loss" in world.view.guests[vmid].service.get("reason", "")
    ]
    if held and rng.random() < 0.3:
        return Step("accept-loss", (rng.choice(held),))
    seen = rng.choice(reachable(world))
    if due := [step for step in repairs(world) if step.guests[0] == seen.vmid]:
        return due[0]
    possible = {name: found for name, each in OPERATIONS.items() if (found := each.choices(world, seen))}
    (name,) = rng.choices(list(possible), [OPERATIONS[name].weight for name in possible])
    return Step(name, (seen.vmid, *rng.choice(possible[name])))


def _fault(rng, world):
    if world.down:
        return Step("return", (world.down,))
    guests = reachable(world)
    node = rng.choice([*NODES, *[seen.node for seen in guests if seen.requested] * 3])
    steps = [Step(name, (node,)) for name in ("power-cut", "power-cut", "shutdown", "isolate")]
    steps += [Step("restart", (node, rng.choice(SERVICES)))] * 2
    if not world.maintenance:
        steps.append(Step("maintenance", (node, "enable")))
    # A container's own file system would see write errors
    spare = [each for each in NODES if all(seen.is_vm or seen.node != each for seen in guests)]
    if spare and not world.full:
        local = [storage for storage in world.storages if storage != "shared"]
        steps += [Step("fill", (rng.choice(spare), rng.choice(local)))] * 2
    return rng.choice(steps)
