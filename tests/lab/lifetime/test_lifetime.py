"""Short runs of the lifetime test (docs/guide/lifetime.md). ./dev test --search gives them new seeds."""

import pytest

from lab.storage import pbs
from tests.lifetime.admin import BLOCK_STORAGES, OUTAGES
from tests.lifetime.operations import storages_for
from tests.lifetime.run import ARTIFACTS, random_steps, run, summarize
from tests.lifetime.steps import Step, parse_steps
from tests.support.seeds import FRESH, seed_of_run

pytestmark = pytest.mark.timeout(3600)  # only a backstop: each command and wait of a run has its own limit

STEPS = 30
"""A number instead of a time, so that a seed does the same on a busy machine."""
EMULATED_STEPS = STEPS if FRESH else 10
"""A step on emulated nodes takes minutes, which only a new seed is worth."""
BY_NAME = {
    "backup/archives/origin.py": ("origin.owns(archive, stamp := stamps[archive.name])", "True"),
    "guests/core/replicas/snapshots/receiver.py": ("recorded.get(volume) == place and ", ""),
    "guests/core/replicas/snapshots/target.py": (" if name in own]", "]"),
}
"""By module: a check of a record, and what a mutant has in its place."""
STEPS_WITH_BYSTANDERS = """
create 100 n1 btrfs
start 100
protect 100 n2 manual
replicate 100
copy n2 btrfs:100/vm-100-disk-0.raw
mark n2 btrfs:100/vm-100-disk-0.raw
write 100 scsi0
replicate 100
backup 100 snapshot
"""
STEPS_WITH_PLANNED_WORK = """
create 100 n1 btrfs
create 200 n1 dir
start 100
start 200
protect 100 n3 manual
replicate 100
manage 100
write 100 scsi0
write 200 rootfs
update n1
"""
STEPS_WITH_A_BALANCE = """
create 100 n1 shared
create 101 n1 dir
create 200 n1 dir
start 100
start 101
start 200
manage 100
write 100 scsi0
write 101 scsi0
balance 100
write 101 scsi0
balance 101
"""
STEPS_VIA_THIRD_NODE = """
create 100 n2 btrfs
start 100
protect 100 n1 manual
replicate 100
manage 100
migrate 100 n3
write 100 scsi0
power-cut n3
return n3
replicate 100
"""
STEPS_WITHOUT_HA = """
create 100 n2 btrfs
create 200 n2 dir
add 200 mp0 dir
undo-detach 200 mp0
protect 100 n1 manual
protect 200 n3 manual
start 100
start 200
write 200 mp0
lose-config 100
replicate 100
replicate 200
write 100 scsi0
power-cut n2
node-recover 100
node-recover 200
return n2
replicate 100
"""
STEPS_WITH_DEAD_DISKS = """
create {id} n1 {storage}
start {id}
protect {id} n2 manual
write {id} {key}
replicate {id}
write {id} {key}
dead-disk {id} {key}
write {id} {key}
replicate {id}
manage {id}
dead-disk {id} {key}
write {id} {key}
replicate {id}
migrate {id} n2
"""
STEPS_WITH_LIVE_RESTORES = """
create 100 n1 dir/qcow2
start 100
write 100 scsi0
backup 100 snapshot repo
write 100 scsi0
stop 100
live-restore 100 btrfs repo
write 100 scsi0
stop 100
live-restore 100 dir repo !kill:6
start 100
write 100 scsi0
migrate 100 n2
"""
STEPS_WITH_NETWORKS = """
create 100 n1 shared
create 200 n2 dir
connect 100 red
connect 200 blue
start 100
start 200
write 100 scsi0
write 200 rootfs
forward 100
spare-network 200
migrate 100 n2
connect 200 red
spare-network 100
"""
STEPS_WITH_BLACKOUTS = """
create 100 n1 btrfs
create 200 n3 dir
create 101 n2 dir
start 100
start 200
protect 100 n2 manual
replicate 100
manage 100
write 100 scsi0
write 200 rootfs
blackout n3 cluster
dead-disk 100 scsi0
write 100 scsi0
replicate 100
write 100 scsi0
blackout n1 each
"""
STEPS_WITH_RESTARTS = """
create {id} n1 {storage}
start {id}
protect {id} n2 manual
replicate {id}
write {id} scsi0
restart-migrate {id} n3
write {id} scsi0
replicate {id}
backup {id} snapshot repo
write {id} scsi0
restart-migrate {id} n2
"""
STEPS_WITH_REPOSITORY = """
create {id} n1 {storage}
start {id}
write {id} {key}
backup {id} snapshot repo
write {id} {key}
backup {id} snapshot repo
write {id} {key}
stop {id}
restore {id} {storage} repo
recover {id} {storage} repo
start {id}
"""
STEPS_WITH_SERVER_OUTAGE = """
write 100 scsi0
backup 100 snapshot repo
write 100 scsi0
power-cut n3
backup 100 snapshot repo
return n3
write 100 scsi0
backup 100 snapshot repo
write 100 scsi0
stop 100
restore 100 dir repo
start 100
"""
STEPS_WITH_DESCRIPTORS = """
create 100 n1 {storage}
start 100
write 100 scsi0
add 100 scsi1 {storage}
write 100 scsi1
snapshot 100 first ram
write 100 scsi0
backup 100 snapshot repo
detach 100 scsi1
rollback 100 first
delsnapshot 100 first
write 100 scsi1
migrate 100 n2
write 100 scsi0
move 100 scsi0 {other}
write 100 scsi0
move 100 scsi0 {storage}
resize 100 scsi0
backup 100 snapshot repo
"""
STEPS_WITH_TWO_SITES = """
create 100 n1 dir/qcow2
create 200 n2 dir
create 101 n3 shared
start 100
start 200
start 101
protect 100 n2 manual
replicate 100
manage 100
write 100 scsi0
write 200 rootfs
site-protect 100
site-protect 200
site-protect 101
snapshot 100 s1 disks
add 100 scsi1 dir/qcow2
write 100 scsi1
write 101 scsi0
migrate 101 n1
write 101 scsi0
catch-up 100
catch-up 101
rehearse 200
write 100 scsi0
takeover 100
write 100 scsi1
takeover 100
catch-up 100
takeover 100 online
write 100 scsi0
catch-up 100
takeover 100 online
write 100 scsi1
rollback 100 s1
write 100 scsi0
catch-up 100
replicate 100
write 100 scsi0
power-cut n1
force 101
write 101 scsi0
return n1
catch-up 100
link cut
write 200 rootfs
force 200
write 200 rootfs
link heal
site-protect 200
catch-up 200
link cut
write 200 rootfs
site off
force 200
write 200 rootfs
link heal
site on
site-protect 200
"""
STEPS_BEFORE_OUTAGES = """
create 100 n1 btrfs
create 200 n1 dir
create 101 n1 dir
create 102 n3 shared
start 100
start 200
start 101
start 102
protect 100 n2 manual
protect 200 n2 manual
replicate 100
replicate 200
manage 100
manage 200
manage 102
"""
"""Two guests that can be paused, one without HA, and one that HA has to kill."""


def steps_with_repository(player):
    """Few random runs would restore an incremental backup of a guest on their block storage."""
    storage = next((each for each in BLOCK_STORAGES if each in player.world.storages), "btrfs")
    for vmid, key in (("100", "scsi0"), ("200", "rootfs")):
        if storage in storages_for(player.world, vmid):
            yield from parse_steps(STEPS_WITH_REPOSITORY.format(id=vmid, key=key, storage=storage))
    assert not player.failed


def steps_with_planned_work(player):
    """Few random runs would drain a node whose guests are all able to move."""
    yield from parse_steps(STEPS_WITH_PLANNED_WORK)
    assert not player.failed
    assert player.succeeded["(updates completed)"]


def steps_with_a_balance(player):
    """Both VMs begin on n1, so one of them must move."""
    yield from parse_steps(STEPS_WITH_A_BALANCE)
    assert not player.failed
    assert len({player.world.view.guests[vmid].node for vmid in ("100", "101")}) == 2


def violations(kernel, seed, *, steps=STEPS, first=steps_with_repository, outages=True, **switches):
    names = [name for name, is_on in switches.items() if is_on]
    directory = ARTIFACTS / "-".join(["test", kernel, str(seed), *names])
    print(" --".join([f"./dev lifetime --kernel {kernel} --seed {seed}", *names]))

    def all_steps(player):
        yield from first(player)
        yield from random_steps(player, seed, count=steps, outages=outages)

    player = run(all_steps, directory, kernel, **switches)
    summarize(player, directory)
    assert player.succeeded["write"]
    assert player.succeeded["(disks read)"]
    assert player.succeeded["(standbys caught up)"] or not player.world.has_site
    used = {each.step.args[-1] for each in player.played if each.step.name == "create"}
    assert used >= {*BLOCK_STORAGES}.intersection(player.world.storages)
    return [(vmid, text) for vmid, text, _ in player.findings]


@pytest.mark.parametrize("number", [1, 2, 3])
def test_random_admin_breaks_no_rule(number):
    """The first is part of CI, which has no time for outages beyond that of the demo."""
    first = {1: steps_with_repository, 2: steps_with_planned_work, 3: steps_with_a_balance}[number]
    assert violations("shared", seed_of_run(0) + number, first=first, outages=number != 1) == []


@pytest.mark.search
@pytest.mark.timeout(4 * 3600)
@pytest.mark.parametrize("kernel", ["uml", "qemu"])
def test_random_admin_breaks_no_rule_on_block_storage(kernel):
    assert violations(kernel, seed_of_run(1), steps=EMULATED_STEPS) == []


@pytest.mark.long
@pytest.mark.timeout(2 * 3600)
def test_random_admin_breaks_no_rule_on_ceph():
    assert violations("shared", seed_of_run(1), steps=2 * STEPS if FRESH else STEPS, ceph=True) == []


@pytest.mark.long
def test_random_admin_breaks_no_rule_with_a_backup_server():
    def first(player):
        yield from steps_with_repository(player)
        yield from parse_steps(STEPS_WITH_SERVER_OUTAGE)
        assert dict(player.failed) == ({} if pbs.REAL else {"backup": 1})

    assert violations("shared", seed_of_run(5), first=first, pbs=True) == []


@pytest.mark.long
@pytest.mark.timeout(2 * 3600)
@pytest.mark.parametrize("setup", ["shared", pytest.param("uml", marks=pytest.mark.search), "ceph"])
def test_confined_vms_break_no_rule(setup):
    def first(player):
        storage = {"shared": "dir/qcow2", "uml": "thin", "ceph": "ceph"}[setup]
        other = "btrfs" if setup == "shared" else "dir"
        yield from parse_steps(STEPS_WITH_DESCRIPTORS.format(storage=storage, other=other))
        assert not player.failed

    kernel, steps = ("uml", EMULATED_STEPS) if setup == "uml" else ("shared", STEPS if FRESH else STEPS // 2)
    found = violations(kernel, seed_of_run(4), steps=steps, ceph=setup == "ceph", first=first)
    assert found == []


@pytest.mark.long
def test_replication_resumes_after_a_failover_from_a_node_that_never_had_a_replica():
    def steps(player):
        yield from parse_steps(STEPS_VIA_THIRD_NODE)
        assert not player.failed
        assert "btrfs:100/vm-100-lost-" in player.run("n3", "pvesr lost").stdout

    assert run(steps, ARTIFACTS / "test-third-node").findings == []


@pytest.mark.long
def test_admin_undoes_mistakes_and_recovers_a_node_without_ha():
    def steps(player):
        yield from parse_steps(STEPS_WITHOUT_HA)
        assert not player.failed
        assert player.succeeded["(failovers with a loss)"]

    assert run(steps, ARTIFACTS / "test-without-ha").findings == []


@pytest.mark.long
def test_guests_return_from_dead_disks_and_replicate_again():
    def steps(player):
        for vmid, storage, key in (("100", "btrfs", "scsi0"), ("200", "dir", "rootfs")):
            yield from parse_steps(STEPS_WITH_DEAD_DISKS.format(id=vmid, storage=storage, key=key))
        assert not player.failed

    assert run(steps, ARTIFACTS / "test-dead-disks").findings == []


@pytest.mark.long
def test_live_restores_bring_back_the_backup_also_after_a_kill():
    def steps(player):
        yield from parse_steps(STEPS_WITH_LIVE_RESTORES)
        assert player.succeeded["live-restore"]

    assert run(steps, ARTIFACTS / "test-live-restores").findings == []


@pytest.mark.long
def test_guests_keep_their_private_networks():
    def steps(player):
        yield from parse_steps(STEPS_WITH_NETWORKS)
        assert not player.failed
        assert [player.world.view.guests[vmid].networks for vmid in ("100", "200")] == [["red"], ["red"]]

    assert run(steps, ARTIFACTS / "test-networks").findings == []


@pytest.mark.long
def test_guests_move_between_two_sites_and_keep_their_writes():
    def steps(player):
        yield from parse_steps(STEPS_WITH_TWO_SITES)
        assert not player.failed

    directory = ARTIFACTS / "test-sites"
    player = run(steps, directory, sites=True)
    summarize(player, directory)
    assert player.findings == []
    assert player.succeeded["(unsent writes kept)"] >= 2
    assert player.succeeded["(standbys caught up)"] >= 5


@pytest.mark.long
@pytest.mark.timeout(2 * 3600)
def test_random_admin_breaks_no_rule_with_two_sites():
    assert violations("shared", seed_of_run(6), steps=2 * STEPS, first=lambda _: (), sites=True) == []


@pytest.mark.long
def test_shutdowns_of_the_cluster_lose_no_write():
    def steps(player):
        yield from parse_steps(STEPS_WITH_BLACKOUTS)
        assert not player.failed
        assert player.lab.watchdog_resets() == {}

    assert run(steps, ARTIFACTS / "test-blackouts").findings == []


@pytest.mark.long
def test_replicated_vms_survive_interrupted_restart_migrations():
    def steps(player):
        for vmid, storage in (("100", "dir"), ("101", "btrfs")):
            player.failed.clear()
            yield from parse_steps(STEPS_WITH_RESTARTS.format(id=vmid, storage=storage))
            assert not player.failed
            for how, share in (("kill", 0.4), ("kill", 0.6), ("kill", 0.8), ("stop", 0.6)):
                target = player.world.view.guests[vmid].job["target"]
                delay = round(share * player.durations["restart-migrate"], 2)
                yield Step("write", (vmid, "scsi0"))
                yield Step("restart-migrate", (vmid, target), how, delay)
                seen = player.world.view.guests[vmid]
                assert (seen.process, bool(seen.lock)) == ("running", False)
            player.failed.clear()
            yield from parse_steps(f"replicate {vmid}\nmanage {vmid}")
            assert not player.failed
        yield from parse_steps(f"power-cut {seen.node}\nreturn {seen.node}")

    assert run(steps, ARTIFACTS / "test-restarts").findings == []


@pytest.mark.long
def test_outages_of_every_length_break_no_rule():
    def outage(player, where, seconds, *operation):
        guests = player.world.view.guests
        for vmid, seen in guests.items():
            yield from (Step("write", (vmid, key)) for key in seen.disks)
        if operation:
            name, *args = operation
            yield Step(name, tuple(args), f"{where}-{seconds}s", round(0.6 * player.durations[name], 2))
        else:
            yield Step("outage", (where, f"{seconds}s"))

    def steps(player):
        def node():
            return player.world.view.guests["100"].node

        def other():
            return player.world.view.guests["100"].job["target"]

        yield from parse_steps(STEPS_BEFORE_OUTAGES)
        assert not player.failed
        lengths = [seconds for seconds in OUTAGES if seconds != 70]
        for seconds in lengths:
            yield from outage(player, node(), seconds)
            yield from parse_steps("replicate 100\nreplicate 200")
        for seconds in lengths:
            yield from outage(player, "all", seconds)
        yield from parse_steps(f"backup 100 snapshot repo\nmigrate 100 {other()}")
        yield from outage(player, "all", 15, "replicate", "200")
        yield from outage(player, node(), 35, "replicate", "100")
        yield from outage(player, "all", 35, "migrate", "100", other())
        yield from outage(player, "all", 70, "backup", "100", "snapshot", "repo")

    directory = ARTIFACTS / "test-outages"
    player = run(steps, directory)
    summarize(player, directory)
    assert player.findings == []
    for proof in ("(guests resumed)", "(stale copies)", "(failovers with a loss)"):
        assert player.succeeded[proof], proof


@pytest.mark.long
def test_mutant_that_cleans_up_by_name_is_caught():
    def steps(player):
        for node in player.lab.nodes:
            for module, (check, without) in BY_NAME.items():
                path, mutant = f"/opt/quorate/src/quorate/{module}", f"/root/{module.replace('/', '-')}"
                source = node.read_file(path)
                assert check in source
                node.write_file(mutant, source.replace(check, without))
                node.run(["mount", "--bind", mutant, path])
            node.run(["systemctl", "reload", "pvedaemon"])  # its fork server has the modules loaded
        yield from parse_steps(STEPS_WITH_BYSTANDERS)

    found = "\n".join(text for _, text, _ in run(steps, ARTIFACTS / "test-mutant").findings)
    assert "rule 5: /mnt/shared/dump/vzdump-qemu-100-2002_01_01-00_00_00.vma on n1 is gone" in found
    assert "rule 5: /mnt/btrfs/attic/images/100/vm-100-disk-0 on n2 is gone" in found
    assert "rule 5: /mnt/btrfs/images/100/vm-100-disk-0@monthly on n2 is gone" in found
