"""Node selection, the schedulers and automatic balancing."""

import random
from math import sqrt

import pytest

from quorate.config.availability.ha_model import HaSettings, NodeRule, ResourceRule
from quorate.config.availability.ha_state import Service
from quorate.ha.engine.placement.balance import Balancer, imbalance, rank_moves
from quorate.ha.engine.placement.rules import compile_rules
from quorate.ha.engine.placement.schedulers import Usage
from quorate.ha.engine.placement.selection import Selector
from quorate.ha.engine.view import GuestLoad, Load, NodeLoad

GIB = 2**30


def service(node, state="started", **keys):
    return Service(state=state, node=node, uid="u", **keys)


def selector(services, rules=(), online="abcd", load=None, scheduler="basic", owners=None, **options):
    services = {sid: service(at) if isinstance(at, str) else at for sid, at in services.items()}
    owners = {sid: entry.node for sid, entry in services.items()} | (owners or {})
    usage = Usage(scheduler, online, services, owners, load or Load())
    return Selector(compile_rules(rules, "abcd"), usage, **options)


def prefer(strict=False, **nodes):
    return NodeRule(
        name="prefer", resources=("vm:1",), nodes=nodes or {"a": 2, "b": 1, "c": 1}, strict=strict
    )


def affinity(kind, *numbers):
    return ResourceRule(name=kind, resources=tuple(f"vm:{n}" for n in numbers), affinity=kind)


def settle(chooser):
    """Order the moves of one round; return their targets."""
    moves = {}
    for sid, entry in chooser.usage.services.items():
        if (node := chooser.select(sid, "stay").node) not in (None, entry.node):
            entry.state, entry.target = "migrate", node
            chooser.usage.update(sid)
            moves[sid] = node
    return moves


def guest(cpus, gib, **keys):
    return GuestLoad(max_cpu=cpus, max_memory=gib * GIB, **keys)


def node(cpus, gib, **keys):
    return NodeLoad(max_cpu=cpus, max_memory=gib * GIB, **keys)


VECTOR = Load(
    nodes={"a": node(8, 64), "b": node(8, 64), "c": node(16, 128)},
    guests={"vm:1": guest(4, 16), "vm:2": guest(2, 8), "vm:3": guest(8, 32), "vm:4": guest(4, 16)},
)
PLACED = {"vm:1": "a", "vm:2": "b", "vm:3": "c"}


def test_recovery_takes_least_loaded_node_of_highest_priority():
    chooser = selector({"vm:1": service("a", "recovery"), "vm:2": "b"}, [prefer()], "bcd")
    selection = chooser.select("vm:1", "best")
    assert (selection.node, selection.reason) == ("c", "rule 'prefer' prefers it")
    assert {name: why.text for name, why in selection.excluded.items()} == {
        "d": "lower priority in rule 'prefer'"
    }


def test_only_a_non_strict_rule_falls_back_to_unlisted_nodes():
    services = {"vm:1": service("a", "recovery")}
    assert selector(services, [prefer()], "d").select("vm:1", "best").node == "d"
    selection = selector(services, [prefer(strict=True)], "d").select("vm:1", "best")
    assert (selection.node, selection.reason) == (None, "d: not allowed by strict rule 'prefer'")


@pytest.mark.parametrize(("failback", "expected"), [(True, "a"), (False, "c")])
def test_failback_returns_to_preferred_or_maintenance_node(failback, expected):
    assert selector({"vm:1": "c"}, [prefer()]).select("vm:1", "stay", failback=failback).node == expected
    away = selector({"vm:1": service("c", maintenance_node="a")})
    assert away.select("vm:1", "stay", failback=failback).node == expected


@pytest.mark.parametrize(
    ("nodes", "moves"),
    [("abb", {"vm:1": "b"}), ("ab", {"vm:1": "b"}), ("aabb", {"vm:1": "b", "vm:2": "b"}), ("cc", {})],
)
def test_partners_gather_on_one_node(nodes, moves):
    services = {f"vm:{number}": at for number, at in enumerate(nodes, 1)}
    assert settle(selector(services, [affinity("positive", *range(1, len(nodes) + 1))])) == moves


def test_opponents_on_one_node_both_move():
    chooser = selector({"vm:1": "a", "vm:2": "a"}, [affinity("negative", 1, 2)])
    assert settle(chooser) == {"vm:1": "b", "vm:2": "c"}


def test_no_node_when_each_holds_an_opponent():
    chooser = selector(PLACED | {"vm:1": service("a", "recovery")}, [affinity("negative", 1, 2, 3)], "bc")
    selection = chooser.select("vm:1", "best")
    assert (selection.node, selection.reason) == (
        None,
        "b: must be apart from vm:2; c: must be apart from vm:3",
    )


def test_failed_start_tries_another_node_if_the_rule_allows_one():
    services = {"vm:1": service("a", failed_nodes=["a"])}
    assert selector(services).select("vm:1", "next").node == "b"
    assert selector(services, [prefer(strict=True, a=0)]).select("vm:1", "next").node is None


def test_unavailable_node_keeps_its_guests_but_takes_no_new_ones():
    options = {"unavailable": {"a": "its LRM is restarting"}}
    assert selector({"vm:1": "a"}, [prefer()], **options).select("vm:1", "stay").node == "a"
    assert selector({"vm:1": "b"}, [prefer()], **options).select("vm:1", "stay").node == "b"
    assert selector({"vm:1": service("a", "recovery")}, **options).select("vm:1", "best").node == "b"


def test_blocked_preferred_node_does_not_hide_the_next_priority():
    chooser = selector({"vm:1": service("d", "recovery")}, [prefer()], "abc")
    selection = chooser.select("vm:1", "best", blockers={"a": "no storage"})
    assert (selection.node, selection.excluded["a"].cause) == ("b", "blocker")


def test_running_unmanaged_guests_count_as_load():
    load = Load(guests={"vm:8": GuestLoad(running=True), "vm:9": GuestLoad()})
    chooser = selector({"vm:1": service("a", "recovery")}, (), "bc", load, owners={"vm:8": "b", "vm:9": "c"})
    assert chooser.select("vm:1", "best").node == "c"


@pytest.mark.parametrize(("gib", "expected"), [(4, ("b", 0)), (16, ("c", 0)), (64, ("b", 56 * GIB))])
def test_recovery_prefers_room_but_still_picks_a_full_node(gib, expected):
    load = Load(
        nodes={"b": node(8, 8), "c": node(8, 32)}, guests={"vm:1": guest(1, gib), "vm:2": guest(1, 1)}
    )
    chooser = selector({"vm:1": service("a", "recovery"), "vm:2": "c"}, (), "bc", load, prefer_room=True)
    selection = chooser.select("vm:1", "best")
    assert (selection.node, selection.memory_shortfall) == expected


def test_static_scores_match_the_reference():
    chooser = selector(PLACED | {"vm:4": service("a", "request_start")}, (), "abc", VECTOR, "static")
    assert chooser.usage.scores("vm:4") == pytest.approx({"a": 0, "b": 0.893305, "c": 1}, abs=1e-6)
    assert chooser.select("vm:4", "best").node == "c"


def test_missing_node_size_falls_back_to_basic():
    usage = selector(PLACED, (), "abcd", VECTOR, "static").usage
    assert usage.scheduler == "basic"
    assert "of d are unknown" in usage.warning


@pytest.mark.parametrize("scheduler", ["basic", "static", "dynamic"])
def test_guests_recovered_in_one_round_spread_out(scheduler):
    services = {f"vm:{number}": service("a", "recovery") for number in range(6)}
    load = Load(nodes=dict.fromkeys("bcd", node(8, 64)), guests=dict.fromkeys(services, guest(2, 4)))
    chooser = selector(services, (), "bcd", load, scheduler)
    for sid, entry in services.items():
        entry.node, entry.state = chooser.select(sid, "best").node, "started"
        chooser.usage.update(sid)
    assert "".join(entry.node for entry in services.values()) == "bcdbcd"


def test_shortcut_for_staying_agrees_with_the_full_selection(monkeypatch):
    rng = random.Random(1)
    cases = []
    for _ in range(500):
        nodes = {name: rng.choice([0, 0, 0, 1]) for name in rng.sample("abcd", rng.randint(1, 3))}
        rules = [
            prefer(rng.random() < 0.5, **nodes),
            affinity("positive", 1, 2, 3),
            affinity("negative", 1, 4),
        ]
        services = {f"vm:{number}": rng.choice("aabcd") for number in range(1, 5)}
        unavailable = dict.fromkeys(rng.sample("abcd", rng.randint(0, 2)), "restarting")
        online = rng.sample("abcd", rng.randint(2, 4))
        cases.append(
            selector(services, rng.sample(rules, rng.randint(0, 3)), online, unavailable=unavailable)
        )
    quick = [case.select("vm:1", "stay").node for case in cases]
    monkeypatch.setattr(Selector, "_stays", lambda *_: False)
    assert [case.select("vm:1", "stay").node for case in cases] == quick


def test_best_balancing_move_matches_the_reference():
    move = next(rank_moves(selector(PLACED, (), "abc", VECTOR, "static"), use_topsis=False, scaled=False))
    assert (move.sid, move.target) == ("vm:2", "c")
    assert (move.before, move.after) == pytest.approx((0.282843, 0.720082), abs=1e-6)


def test_scaled_imbalance_is_at_most_one():
    assert imbalance([0.5, 0, 0], scaled=True) == pytest.approx(1)
    assert imbalance([0.5, 0, 0], scaled=False) == pytest.approx(sqrt(2))
    assert imbalance([0, 0], scaled=True) == imbalance([1], scaled=True) == 0


def crowded(rules=(), **changes):
    services = {f"vm:{number}": "a" for number in range(1, 5)} | changes
    load = Load(nodes=dict.fromkeys("abc", node(24, 32)), guests=dict.fromkeys(services, guest(2, 8)))
    return selector(services, rules, "abc", load, "static")


def first_move(balancer, chooser, now, **settings):
    move = next(balancer.propose(chooser, HaSettings(auto_rebalance=True, **settings), now), None)
    return move and (move.sids, move.target)


@pytest.mark.parametrize("method", ["bruteforce", "topsis"])
def test_balancing_waits_for_three_regular_rounds(method):
    balancer = Balancer()
    moves = [first_move(balancer, crowded(), now, rebalance_method=method) for now in (0, 1, 2, 10, 20, 30)]
    assert moves == [None, None, None, None, (("vm:1",), "b"), None]


def test_balancing_respects_margin_rules_and_running_moves():
    def move(chooser, **settings):
        return first_move(Balancer(), chooser, 0, rebalance_hold_rounds=1, **settings)

    assert move(crowded(), rebalance_margin=50) is None
    assert move(crowded([prefer(a=0)])) == (("vm:2",), "b")
    assert move(crowded([affinity("positive", 2, 3)])) == (("vm:2", "vm:3"), "b")
    assert move(crowded(**{"vm:4": service("a", cmd=("migrate", "b"))})) is None


def test_incremental_ranking_orders_moves_by_their_real_imbalance():
    rng = random.Random(2)
    services = {f"vm:{number}": rng.choice("aabcd") for number in range(20)}
    load = Load(
        nodes={name: node(rng.randint(8, 64), rng.randint(64, 256)) for name in "abcd"},
        guests={sid: guest(rng.randint(0, 8), rng.randint(1, 16)) for sid in services},
    )
    chooser = selector(services, (), "abcd", load, "static")
    after = [round(move.after, 9) for move in rank_moves(chooser, use_topsis=False, scaled=True)]
    assert len(after) == 60
    assert after == sorted(after)
