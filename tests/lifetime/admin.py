"""Chooses the next steps: work on a guest, a fault, or a repair that the guides describe. No I/O."""

from tests.lifetime import site_admin
from tests.lifetime.operations import SHARED, places
from tests.lifetime.site_operations import OPERATIONS, choices
from tests.lifetime.steps import EVERYWHERE, Step
from tests.lifetime.view import AWAY
from tests.lifetime.world import NODES

SERVICES = ("corosync", "pve-cluster", "pvestatd", "pvescheduler", "qmeventd", "pve-ha-crm", "pve-ha-lrm")
MIN_VMS, MIN_CONTAINERS, MIN_PROTECTED = 3, 1, 2
BLOCK_STORAGES, MIN_ON_BLOCK_STORAGE = ("thin", "zfs", "ceph"), 2
"""A run that has one of these is meant to test it, so new guests go there while too few use it."""
FAULT_RATE, HEALING_RATE, INTERRUPT_RATE = 0.08, 0.3, 0.25
BYSTANDER_RATE, ONE_COMMAND_RATE = 0.1, 0.3
AIMED_FAULT_RATE = 0.3
"""How often a fault follows work on a protected guest, before replication can catch up."""
OUTAGE_RATE, BLACKOUT_RATE = 0.06, 0.02
OUTAGES = {5: 3, 15: 3, 35: 3, 70: 1, 130: 1}
"""The weight of each length in seconds: below the short pause timeout, below the short fence wait, beyond
that, beyond the long pause timeout, and beyond the life of a lock."""


def with_outage(rng, world, durations, step):
    """Return the step, or sometimes an outage in its middle or in its place, or a shutdown of all nodes."""
    if world.down or step.interrupt:
        return step
    is_cut_off = world.has_site and not world.has_contact  # its guests would rightly wait for the other site
    if not (world.maintenance or world.drained or world.full or is_cut_off) and rng.random() < BLACKOUT_RATE:
        return Step("blackout", (rng.choice(NODES), rng.choice(["cluster", "cluster", "each"])))
    is_timed = step.name in durations and OPERATIONS[step.name].is_task and step.args[0] in world.guests
    if rng.random() >= OUTAGE_RATE * (2 if is_timed else 1):
        return step
    (seconds,) = rng.choices(list(OUTAGES), OUTAGES.values())
    if is_timed:
        where = rng.choice([EVERYWHERE, world.view.guests[step.args[0]].node])
        where = EVERYWHERE if where == AWAY else where
        delay = round(durations[step.name] * rng.uniform(0.2, 0.9), 2)
        return step._replace(interrupt=f"{where}-{seconds}s", delay=delay)
    node = rng.choice([*NODES, *[seen.node for seen in reachable(world) if seen.requested] * 3])
    return Step("outage", (rng.choice([EVERYWHERE, node]), f"{seconds}s"))


def next_step(rng, world, durations, last=None):
    """``durations``: the seconds that each operation last took, to place interrupts within it."""
    worked_on = [seen for seen in reachable(world) if last and seen.vmid in last.guests]
    if worked_on and is_protected(worked_on[0]) and not world.down and rng.random() < AIMED_FAULT_RATE:
        return _aimed_fault(rng, world, worked_on[0])
    if (due := list(repairs(world))) and rng.random() < 0.7:
        return rng.choice(due)
    if (stranded := _stranded(world)) and rng.random() < 0.5:
        return Step("node-recover", (rng.choice(stranded),))
    if (ends := list(healing(world))) and rng.random() < HEALING_RATE:
        return rng.choice(ends)
    if (others := list(_bystander_steps(world))) and rng.random() < BYSTANDER_RATE:
        return rng.choice(others)
    step = _creation(rng, world)
    if step is None and world.has_site:
        step = site_admin.next_step(rng, world, reachable(world))
    if step is None and (rng.random() < FAULT_RATE or not reachable(world)):
        return _fault(rng, world)
    step = step or _protection(rng, world) or _work(rng, world)
    if step.name in durations and OPERATIONS[step.name].is_task and rng.random() < INTERRUPT_RATE:
        seen = world.view.guests.get(step.args[0])
        has_power = not world.down and (seen is None or world.is_up(seen.node))
        how = rng.choice(
            ["stop", "stop", "kill", "kill", *["power"] * has_power, *site_admin.interrupts(world, seen)]
        )
        return step._replace(interrupt=how, delay=round(durations[step.name] * rng.uniform(0.4, 1), 2))
    return step


def _stranded(world):
    untried = world.guests.keys() - world.recovered - world.doomed if world.is_off else ()
    return [
        vmid
        for vmid, seen in world.view.guests.items()
        if vmid in untried and seen.node == world.down and not (seen.requested or seen.lock)
    ]


def reachable(world):
    return [
        seen
        for vmid, seen in world.view.guests.items()
        if vmid in world.guests and world.is_up(seen.node) and not seen.is_moving
    ]


def is_protected(seen):
    return bool((seen.replicas.keys() - {seen.node} or _uses(seen, "ceph")) and seen.requested)


def _uses(seen, storage):
    return any(volume.startswith(f"{storage}:") for volume in seen.disks.values())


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
    yield from site_admin.healing(world)
    if world.down:
        yield Step("return", (world.down,))
    if world.full and world.down not in world.full:
        yield Step("free", world.full)
    if world.marked and world.marked not in (world.down, *world.full):
        yield Step("unmark", (world.marked,))
    if world.maintenance and world.maintenance != world.down:
        yield Step("maintenance", (world.maintenance, "disable"))
    if world.drained and world.drained != world.down:
        yield Step("undrain", (world.drained,))


def _bystander_steps(world):
    """Yield what an admin or a backup tool may do with the replicas that snapshots keep."""
    for seen in reachable(world):
        for node, record in seen.replicas.items():
            is_by_snapshots = all(each.startswith(("btrfs:", "zfs:")) for each in record["volumes"])
            if is_by_snapshots and record["volumes"] and node not in (seen.node, world.down, *world.full):
                yield Step("copy", (node, record["volumes"][0]))
                if not world.marked:
                    yield Step("mark", (node, record["volumes"][0]))


def _creation(rng, world):
    kinds = [world.view.guests[vmid].is_vm for vmid in world.guests]
    for vm, minimum in ((True, MIN_VMS), (False, MIN_CONTAINERS)):
        if kinds.count(vm) < minimum:
            vmid = world.free_id(vm=vm)
            return Step("create", (vmid, rng.choice(world.view.online), rng.choice(_new_places(world, vmid))))
    return None


def _new_places(world, vmid):
    possible, guests = places(world, vmid), [world.view.guests[each] for each in world.guests]
    neglected = [
        storage
        for storage in BLOCK_STORAGES
        if storage in possible and sum(_uses(seen, storage) for seen in guests) < MIN_ON_BLOCK_STORAGE
    ]
    return neglected or possible


def _protection(rng, world):
    """Return a step towards HA with a replica or on Ceph, while too few guests have both."""
    if sum(is_protected(world.view.guests[vmid]) for vmid in world.guests) >= MIN_PROTECTED:
        return None
    blocked = {world.down, *world.full[:1]}
    guests = [seen for seen in reachable(world) if not seen.lock and seen.job.get("target") not in blocked]
    guests = [seen for seen in guests if seen.node != AWAY]
    for seen in sorted(guests, key=lambda seen: (not seen.job, rng.random())):
        name = "protect" if not seen.job else "replicate" if seen.requested else "manage"
        name = "manage" if _uses(seen, "ceph") else name
        if name == "protect" and not _uses(seen, "shared") and rng.random() < ONE_COMMAND_RATE:
            name = "ha-protect"
        if not is_protected(seen) and (possible := choices(world, seen, name)):
            return Step(name, (seen.vmid, *rng.choice(possible))) if rng.random() < 0.6 else None
    return None


def _work(rng, world):
    held = [
        vmid for vmid in world.guests if "accept-loss" in world.view.guests[vmid].service.get("reason", "")
    ]
    if held and rng.random() < 0.3:
        return Step("accept-loss", (rng.choice(held),))
    guests = reachable(world)
    (seen,) = rng.choices(guests, [2 if is_protected(each) else 1 for each in guests])
    if due := [step for step in repairs(world) if step.guests[0] == seen.vmid]:
        return due[0]
    possible = {name: found for name in OPERATIONS if (found := choices(world, seen, name))}
    (name,) = rng.choices(list(possible), [OPERATIONS[name].weight for name in possible])
    return Step(name, (seen.vmid, *rng.choice(possible[name])))


def _aimed_fault(rng, world, seen):
    """Return a fault of the guest's node, or of the storage of its replica."""
    steps = _node_faults(seen.node)
    if seen.job.get("target") in _fillable(world) and seen.disks:
        storage = rng.choice(sorted(seen.disks.values())).partition(":")[0]
        steps += [Step("fill", (seen.job["target"], storage))] * (storage not in SHARED)
    return rng.choice(steps)


def _node_faults(node):
    steps = [Step(name, (node,)) for name in ("power-cut", "shutdown", "isolate")]
    return [*steps, Step("power-cut", (node, "late"))]


def _fillable(world):
    """Return the nodes without containers, whose own file systems would see write errors."""
    busy = {seen.node for seen in reachable(world) if not seen.is_vm}
    return [] if world.full else [node for node in NODES if node not in busy]


def _fault(rng, world):
    if world.down:
        return Step("return", (world.down,))
    guests = reachable(world)
    node = rng.choice([*NODES, *[seen.node for seen in guests if seen.requested] * 3])
    steps = _node_faults(node)
    steps += [Step("restart", (node, rng.choice(SERVICES + ("pve-sites",) * 2 * world.has_site)))] * 2
    if not world.maintenance and node != world.drained:
        steps.append(Step("maintenance", (node, "enable")))
    if not (world.maintenance or world.drained or world.full):
        steps += [Step("drain", (node,)), Step("update", (node,))]
    if spare := _fillable(world):
        local = [storage for storage in world.storages if storage not in SHARED]
        steps += [Step("fill", (rng.choice(spare), rng.choice(local)))] * 2
    return rng.choice(steps)
