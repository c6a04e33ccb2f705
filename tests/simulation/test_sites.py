"""The ownership of a guest between two sites under faults, and a mutant for each rule. See `site_world`."""

from __future__ import annotations

import inspect
import types
from collections import Counter

import pytest

from quorate.config.sites import ownership
from quorate.config.sites.ownership import Role
from tests.simulation.replica_world import Violation
from tests.simulation.site_world import DUTIES, World
from tests.support.seeds import seed_of_run

SEED = seed_of_run(1)
KINDS = (
    {},
    {"destroys": 2},
    {"forces": 1},
    {"forces": 1, "destroys": 1},
    {"forces": 4, "destroys": 1},
)

_SENDING = "a.settle a.replicate b.request b.exchange a.settle a.settle a.settle"
_RELEASED = f"{_SENDING} b.finish_run a.settle a.settle"
STORIES = {
    "a late grant": f"{_RELEASED} a.ask b.give_up a.exchange a.settle b.request b.deliver b.settle",
    "force during the last run": f"{_SENDING} b.finish_run b.force b.exchange a.settle a.settle",
    "force after a grant": f"{_RELEASED} b.exchange b.settle a.force a.settle",
    "a power cut after a grant": f"{_RELEASED} a.ask a.lose_unflushed a.exchange"
    " a.settle a.settle a.settle b.kill_tasks a.settle a.settle a.settle b.deliver b.settle",
    "a run right after a grant": f"{_RELEASED} b.exchange b.open_run b.lose_unflushed",
    "a standby destroyed after its request": "a.replicate b.request b.exchange b.destroy"
    " a.settle a.settle a.settle b.finish_run a.settle a.settle",
}
"""Orders of events that random walks rarely find."""
REVEALING = (8, 10, 24, 38, 41, 44, 129, 175, 182, 350, 393, 642, 798, 1687)
"""Seeds that have caught a mutant late. They are tried first, which only saves time."""

MUTANTS = {
    "only an owner runs": ("self.role is Role.OWNER and not self.request", "not self.request"),
    "a deposed site takes runs": ("Role.ARRIVING, Role.DEPOSED)", "Role.ARRIVING)"),
    "an owner reports its claim": ("claim=mine.claim if", 'claim="" if'),
    "an owner hides its epoch": ('quote="" if mine.role is Role.OWNER else', "quote="),
    "a grant needs a request": ("mine.role is Role.ARRIVING and is_grant", "is_grant"),
    "a grant names the request": ("(mine.epoch, mine.attempt)", "(mine.epoch, theirs.request)"),
    "a grant is confirmed": ("claim=mine.epoch, is_disclosed", "is_disclosed"),
    "a granted epoch is disclosed": ("claim=mine.epoch, is_disclosed=True", "claim=mine.epoch"),
    "a refusal ends the request": ("give_up(mine), attempt=theirs.settled", "mine, attempt=theirs.settled"),
    "a new standby refuses an old request": ("if theirs.request > mine.attempt:", "if False:"),
    "an owner gives no clearance": ("(response is None or response.role is not Role.OWNER)", "True"),
    "a conflict is reported": ("and not gives_clearance(mine, response)", "and False"),
    "a run discloses": ("return replace(mine, is_disclosed=True)", "return mine"),
    "a run teaches its epoch": ("replace(give_up(mine), epoch=epoch)", "mine"),
    "a run ends the deposition": ("if mine.role is Role.DEPOSED else", "if False else"),
    "each request has a new number": ("attempt=mine.attempt + 1", "attempt=max(1, mine.attempt)"),
    "a release needs the request": (
        "replace(mine, role=Role.RELEASED, grant=epoch) if is_pending",
        "replace(mine, role=Role.RELEASED, grant=epoch) if True",
    ),
    "force claims": ("claim=mine.grant or mine.epoch", "claim=mine.grant"),
    "force claims its own grant": ("claim=mine.grant or mine.epoch", "claim=mine.epoch"),
    "force has a new epoch": ("        epoch=epoch,\n", "        epoch=mine.epoch,\n"),
    "a claim deposes": ("return _leave(mine, Role.DEPOSED, mine.epoch)\n", "return mine\n"),
    "a claim quotes the epoch": ("if theirs.claim == mine.epoch:", "if theirs.claim:"),
    "a former owner knows its grant": ("Role.STANDBY, mine.grant)", "Role.STANDBY, mine.epoch)"),
    "a request quotes the epoch": (" or theirs.quote != mine.epoch", ""),
    "an old report revokes no grant": ("if mine.request > settled:", "if False:"),
    "a refused grant is taken back": ("replace(mine, role=Role.OWNER, request", "replace(mine, request"),
}


def live(seed, **options):
    world = World(seed, **KINDS[seed % len(KINDS)], **options)
    world.walk(world.random.choice((15, 40, 100, 200)))
    victim = world.random.choice(world.sites)
    if victim.link and world.random.random() < 0.2:
        world.forced += [0, 0]  # nothing is promised about the liar's copy
        world.lie(victim, 40)
    else:
        world.check_first_contact()
        world.check_recovery()
    return world


def tell(story, **options):
    world = World(1, forces=1, destroys=1, **options)
    world.play(story)
    world.check_first_contact()
    world.check_recovery()


def hunt(**options):
    for story in STORIES.values():
        tell(story, **options)
    explore([*REVEALING, *range(3000)], **options)


def explore(seeds, **options):
    reached = Counter()
    for seed in seeds:
        try:
            world = live(seed, **options)
        except Violation as err:
            raise Violation(f"seed {seed}: {err}") from err
        reached.update(
            moves=world.moves > 2,
            recreated=world.destroyed > 0,
            conflicts=all(site.role is Role.OWNER for site in world.sites),
        )
    return reached


def mutate(old, new):
    source, module = inspect.getsource(ownership), types.ModuleType(ownership.__name__)
    assert source.count(old) == 1, "the mutant no longer fits the source"
    start, end = source.index("class Role("), source.index("@dataclass")
    module.Role = Role
    exec((source[:start] + source[end:]).replace(old, new), vars(module))  # noqa: S102
    return module


def test_one_site_runs_the_guest_whatever_fails():
    assert min(explore(range(SEED, SEED + 800)).values()) > 0


@pytest.mark.parametrize("story", STORIES)
def test_rare_order_of_events_breaks_no_invariant(story):
    tell(STORIES[story])


@pytest.mark.search
@pytest.mark.timeout(1800)
def test_one_site_runs_the_guest_in_many_lives():
    assert min(explore(range(SEED, SEED + 100_000)).values()) > 0


@pytest.mark.parametrize("rule", MUTANTS)
def test_mutant_without_a_rule_fails(rule, monkeypatch):
    rules = mutate(*MUTANTS[rule])
    monkeypatch.setattr("tests.simulation.site_world.Ownership", rules.Ownership)
    with pytest.raises(Violation):
        hunt(rules=rules)


@pytest.mark.parametrize("duty", DUTIES)
def test_control_without_a_duty_fails(duty):
    with pytest.raises(Violation):
        hunt(dropped=duty)
