"""What a partition's quorum proves."""

from itertools import combinations

import pytest

from quorate.ha.engine.trust import Ballot, assess_trust


def ballot(nodes, present, **options):
    return Ballot(votes=dict.fromkeys(nodes, 1), present=frozenset(present), **options)


@pytest.mark.parametrize(
    ("votes", "off", "majority", "contested"),
    [
        (ballot("abc", "ab"), "", True, False),
        (ballot("abc", "a"), "", False, True),
        (ballot("abc", "a"), "b", False, False),
        (ballot("abc", "a"), "bc", False, False),
        (ballot("ab", "a"), "", False, False),
        (ballot("ab", "a", device_votes=1, device_present=True), "", True, False),
        (ballot("ab", "a", device_votes=1), "", False, True),
        (ballot("ab", "a", device_votes=1), "b", False, False),
        (ballot("abcd", "ab", tie_breaker=True, tie_won=True), "", True, False),
        (ballot("abcd", "cd", tie_breaker=True), "", False, True),
        (ballot("abcd", "ab", tie_won=True), "", False, False),
        (Ballot(votes={"a": 3, "b": 1, "c": 1}, present=frozenset("a")), "", True, False),
        (Ballot(votes={"a": 3, "b": 1, "c": 1}, present=frozenset("bc")), "", False, True),
    ],
)
def test_trust_follows_the_configured_votes(votes, off, majority, contested):
    trust = assess_trust(votes, set(off))
    assert (trust.majority, trust.contested) == (majority, contested)
    assert (trust.reason is None) == majority


def test_a_side_is_contested_whenever_the_other_has_the_majority():
    for nodes in ("ab", "abc", "abcd", "abcde"):
        for device in (0, 1):
            for size in range(1, len(nodes)):
                for here in combinations(nodes, size):
                    there = ballot(nodes, set(nodes) - set(here), device_votes=device, device_present=True)
                    trust = assess_trust(ballot(nodes, here, device_votes=device), ())
                    assert trust.contested == assess_trust(there, ()).majority


def test_the_reason_names_the_unconfirmed_nodes_and_the_command():
    reason = assess_trust(ballot("abc", "a"), {"b"}).reason
    assert "1 of 3" in reason
    assert "'ha-manager confirm-off c'" in reason
