"""The last request for a resource wins, however late the master gets to the queue."""

import pytest

from quorate.cfs.client import Cfs
from quorate.cfs.ha_store import ResourceStore
from quorate.config.availability.ha import HaError
from quorate.ha.engine import effects
from tests.support.ha_engine import Harness, failing
from tests.unit.api.ha_world import HaWorld, running

STOP, MOVE = "stop vm:100 0", "migrate vm:100 node3"


@pytest.fixture
def world(tmp_path):
    world = HaWorld(tmp_path)
    world.write("ha/resources.cfg", "vm: 100\n\nvm: 101\n")
    return world


@pytest.fixture
def store(world):
    return ResourceStore(Cfs(world.settings))


@pytest.fixture
def cluster():
    return Harness({"vm:100": "node2"})


def queued(world):
    return world.read("ha/crm_commands").splitlines()


def start(store):
    store.set_state("vm:100", "started")


def add_again(store):
    store.remove_resource("vm:100")
    store.add_resource("vm:100", {})


def ignore_and_start(store):
    store.set_state("vm:100", "ignored")
    start(store)


@pytest.mark.parametrize(
    ("lines", "change", "node"),
    [
        ([STOP], start, "node2"),
        ([MOVE, STOP], start, "node3"),
        ([STOP, MOVE], start, "node3"),
        ([STOP, MOVE], add_again, "node2"),
        ([MOVE], ignore_and_start, "node2"),
    ],
)
def test_later_change_cancels_the_commands_that_contradict_it(world, store, cluster, lines, change, node):
    for line in lines:
        store.queue_command(line)
    change(store)
    cluster.queue(*queued(world), then=30)
    assert (cluster.runs_on("vm:100"), cluster.requested(effects.RequestStopped)) == (node, [])
    assert cluster.commands == []


def test_stop_after_a_cancelled_stop_is_carried_out(world, store, cluster):
    store.queue_command(STOP)
    start(store)
    store.queue_command(STOP)
    store.record_stop("vm:100")
    cluster.queue(*queued(world), then=30)
    assert (cluster.runs_on("vm:100"), world.config().resources["vm:100"].state) == (None, "stopped")


def test_unrelated_changes_cancel_nothing(world, store):
    store.queue_command(STOP)
    store.set_state("vm:101", "started")
    store.update_resource("vm:100", {"comment": "web"})
    assert queued(world) == [STOP]


@pytest.mark.parametrize("dequeued", [False, True])
@pytest.mark.parametrize("state", ["started", "disabled", "ignored"])
def test_master_that_has_read_a_stop_cannot_overwrite_a_later_state(world, store, state, dequeued):
    if dequeued:
        world.set_manager({"vm:100": {**running("n1"), "cmd": ["stop", "0"]}})
    else:
        store.queue_command(STOP)
    store.set_state("vm:100", state)
    with pytest.raises(HaError, match="cancelled"):
        store.record_stop("vm:100")
    assert world.config().resources["vm:100"].state == state


def test_accepted_stop_is_cancelled_until_it_is_recorded(cluster):
    cluster.intercept = failing(effects.RequestStopped)
    assert cluster.queue(STOP).outcome == "accepted"
    cluster.queue("cancel vm:100 stop")
    cluster.intercept = failing(())
    cluster.advance(30)
    assert cluster.runs_on("vm:100") == "node2"


@pytest.mark.parametrize("last", ["node1", "node2"])
def test_last_move_wins_even_if_it_names_the_current_node(cluster, last):
    cluster.queue(MOVE, f"migrate vm:100 {last}", then=30)
    assert cluster.runs_on("vm:100") == last


@pytest.mark.parametrize("lines", [(STOP, MOVE), (MOVE, STOP)])
def test_move_does_not_drop_a_stop(cluster, lines):
    cluster.queue(*lines, then=30)
    assert (cluster.runs_on("vm:100"), cluster.service("vm:100").state) == (None, "stopped")
    assert cluster.service("vm:100").node == ("node3" if lines[-1] == MOVE else "node2")
