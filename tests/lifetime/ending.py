"""The end of a run: once the faults are over, all must work again and nothing may be left behind."""

import json
import re

from lab import WaitTimeoutError, wait_for
from tests.lifetime import admin, site, site_admin
from tests.lifetime.identities import LIST_FILES, undeclared
from tests.lifetime.model import ViolationError
from tests.lifetime.operations import SHARED
from tests.lifetime.steps import Step
from tests.lifetime.view import AWAY

REPAIR_ROUNDS = 6
REPLICATION_SECONDS = 240
"""After the job is due."""


def finish(player, play):
    """``play`` performs a step, and returns the error if it failed."""
    world = player.world
    while step := next(admin.healing(world), None):
        play(step)
    for _ in range(REPAIR_ROUNDS):
        for step in list(admin.repairs(world)):
            play(step)
    for step in list(admin.repairs(world)):
        player.report(step.guests[0], ViolationError(4, f"'{step}' does not repair it"))
    checks = (_comes_home, _runs, _is_connected, _replicates, _keeps_lost_writes, _leaves_the_site)
    for check in checks:
        for vmid in list(world.guests):
            with player.judging(vmid):
                if vmid in world.guests:
                    check(player, play, world.view.guests[vmid])
    for step in site_admin.discards(world):
        play(step)
    if world.has_site and not world.abandoned:  # the next upkeep deletes a destroyed standby's copies
        with player.judging(""):
            _await(player, lambda: not _has_points(player), "a recovery point outlives its standby")
    for node in player.lab.nodes:
        _check_leftovers(player, node)
    with player.judging(""):
        _await(player, lambda: not _has_reservations(player), "a reservation in a pool outlives its task")
    for each in player.bystanders.changed():
        player.report("", ViolationError(5, f"{each.name} on {each.node} has changed"))


def _has_points(player):
    return any("-point-" in each for each in site.volumes_on(player.lab.node(AWAY), player.world.storages))


def _has_reservations(player):
    return '"pid"' in site.sh(player.lab.nodes[0], "cat /etc/pve/pool-usage/claims.json", check=False).stdout


def _comes_home(player, play, seen):
    if seen.node == AWAY:
        error = play(Step("site-protect", (seen.vmid,))) or play(Step("takeover", (seen.vmid,)))
        if player.world.view.guests[seen.vmid].node == AWAY:
            raise ViolationError(10, f"it cannot return to its first site: {error}")


def _leaves_the_site(player, play, seen):
    """Afterwards nothing of the sites may be left, which `_check_leftovers` sees."""
    if not seen.link:
        return
    vmid = seen.vmid
    if not seen.link["is_sending"] and (error := play(Step("site-protect", (vmid,)))):
        raise ViolationError(10, f"it cannot be sent again: {error}")
    play(Step("catch-up", (vmid,)))
    if vmid in player.world.guests:
        _check_records(player, player.lab.node(AWAY), [vmid])
        _check_records(player, player.lab.node(seen.node), [vmid])
        player.run(seen.node, f"pvesr site drop-points {vmid}")
        play(Step("site-unprotect", (vmid,)))
        play(Step("site-discard", (vmid,)))
        _await(player, lambda: not player.look().guests[vmid].link, "its link outlives its standby")


def _runs(player, play, seen):
    error = None if seen.process else play(Step("start", (seen.vmid,)))
    if player.world.view.guests[seen.vmid].process not in ("", "running"):
        error = play(Step("resume", (seen.vmid,)))
    if (after := player.world.view.guests[seen.vmid]).process != "running":
        raise ViolationError(4, f"it does not run: {error or after.process or after.service}")
    _await(
        player,
        lambda: seen.vmid in player.read_disks() or seen.vmid not in player.world.guests,
        "its config stays locked",
    )


def _is_connected(player, _play, seen):
    seen = player.world.view.guests[seen.vmid]
    for name in seen.networks:
        network = json.loads(
            player.run(seen.node, f"pvecm network status {name} --output-format json").stdout
        )[0]
        nic = seen.sections[""]["net0"].upper()
        own = [each for each in network["guests"] if each["mac"] in nic and str(each["vmid"]) == seen.vmid]
        if len(own) != 1:
            raise ViolationError(9, f"its NIC {nic} has not one address among {network['guests']}")
        port = f"{'tap' if seen.is_vm else 'veth'}{seen.vmid}i0"
        if port not in player.run(seen.node, f"ls /sys/class/net/{name}/brif").stdout.split():
            raise ViolationError(9, f"{port} is not in the network '{name}'")
        served = f"cat /run/pve-networks-dnsmasq-{name}/pid && cat /run/pve-networks/dnsmasq/{name}.hosts"
        if f"{own[0]['mac']},{own[0]['ip']}" not in player.run(seen.node, served).stdout.split():
            raise ViolationError(9, f"{seen.node} does not serve its address {own[0]['ip']}")


def _replicates(player, play, seen):
    if seen.job and seen.vmid in player.world.purged:
        refusal = player.run(seen.node, f"pvesr enable {seen.vmid}-0; pvesr run --id {seen.vmid}-0").stdout
        for volumes in re.findall(r"No common base snapshot on volume\(s\) (\S+)", refusal)[:1]:
            player.run(seen.job["target"], "; ".join(f"pvesm free {each}" for each in volumes.split(",")))
    if "remove_job" in seen.job:
        _await(player, lambda: not player.look().guests[seen.vmid].job, "its deleted job is not removed")
    elif seen.job.get("schedule") == "yearly" or "disable" in seen.job:
        if "disable" in seen.job:
            play(Step("job", (seen.vmid, "enable")))
        if error := play(Step("replicate", (seen.vmid,))):
            raise ViolationError(4, f"replication fails: {error}")
    elif seen.job:
        now = player.world.view.reports[seen.node]["now"]
        minutes = re.fullmatch(r"\*/(\d+)", seen.job.get("schedule", "*/15"))
        delay = 60 * int(minutes[1]) if minutes else 0
        _make_due(player, seen, now + delay + REPLICATION_SECONDS)
        _await(
            player,
            lambda: any(each["time"] >= now for each in player.look().guests[seen.vmid].replicas.values()),
            "replication does not resume",
            delay=delay,
        )


def _make_due(player, seen, latest):
    """Skip the wait for the next run, but only if it would start by ``latest`` anyway."""
    job = f"{seen.vmid}-0"
    status = player.run(
        seen.node, f"pvesh get /nodes/{seen.node}/replication/{job}/status --output-format json"
    )
    if status.returncode == 0 and 0 < json.loads(status.stdout)["next_sync"] <= latest:
        player.run(seen.node, f"pvesr schedule-now {job}")


def _await(player, condition, complaint, delay=0):
    try:
        slowness = player.lab.nodes[0].slowness
        wait_for(condition, timeout=delay + REPLICATION_SECONDS, period=5, slowness=slowness, what=complaint)
    except WaitTimeoutError:
        raise ViolationError(4, complaint) from None


def _keeps_lost_writes(player, _play, seen):
    for name, serials in player.world.guests[seen.vmid].owed.items():
        node = player.lab.node(name)
        own = [
            each
            for each in site.ask(node, "volumes", *player.world.storages)
            if _owner(each) == seen.vmid and "staging" not in each
        ]
        if missing := serials - set(site.ask(node, "writes_in", *own)):
            raise ViolationError(
                2, f"the writes {sorted(missing)}, which a failover left on {name}, are gone"
            )
        listed = player.run(name, "pvesr lost").stdout.split()
        if hidden := serials - set(site.ask(node, "writes_in", *(each for each in own if each in listed))):
            raise ViolationError(2, f"'pvesr lost' on {name} lists no disk with the writes {sorted(hidden)}")


def _check_leftovers(player, node):
    said = player.run(node.name, "pvecm doctor --timeout 90").stdout
    view = player.look()
    guests = view.away if node.name == AWAY else view.guests
    for volume in site.volumes_on(node, player.world.storages):
        seen = guests.get(_owner(volume))
        is_used = seen and volume in seen.volumes and (seen.node == node.name or volume.startswith(SHARED))
        is_replica = seen and seen.job and volume in seen.replicas.get(node.name, {}).get("volumes", ())
        image = re.sub(r"/\.(.*)\.staging(\.json)?$", r"/\1", volume)
        is_staging = seen and seen.job and seen.node == node.name and image in seen.volumes
        is_checked_elsewhere = seen and volume.startswith(SHARED) and seen.node != node.name
        if not (is_used or is_replica or is_staging or is_checked_elsewhere or volume in said):
            text = f"nothing uses {volume} on {node.name}, and 'pvecm doctor' does not name it"
            player.report(_owner(volume), ViolationError(4, text))
    _check_records(player, node, guests)
    if node.has_own_kernel and (
        found := player.run(node.name, "grep -ls 1 /sys/block/*/dm/suspended").stdout
    ):
        player.report("", ViolationError(4, f"{node.name} has suspended devices: {found}"))
    if crash := re.search(r"(?m)^.*\n.*Traceback \(most recent(.*\n?){1,40}", node.journal()):
        player.report("", ViolationError(4, f"a service has crashed: {crash[0]}"))


def _check_records(player, node, vmids):
    for path in undeclared(site.sh(node, LIST_FILES, check=False).stdout.splitlines(), vmids):
        player.report("", ViolationError(7, f"the table of the guests' records lacks {path}"))


def _owner(volume):
    found = re.search(r"\d{3}", volume)
    return found[0] if found else ""
