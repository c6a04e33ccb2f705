"""Expected votes that were lowered by hand, over a reload."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

import pytest

from quorate.base.process.commands import CommandError, Result
from quorate.corosync.expected_votes import Count, lower_again, lowered, parse_configured, parse_status


def status(expected: int, present: int, needed: int) -> str:
    return (
        f"Expected votes:   {expected}\nHighest expected: {expected}\nTotal votes:      {present}\n"
        f"Quorum:           {needed} Activity blocked\n"
    )


class Corosync:
    """``counts``: what it says at each look, the last one for ever."""

    def __init__(self, configured: int, *counts: tuple[int, int, int]) -> None:
        self.configured = configured
        self.counts = list(counts)
        self.set: list[str] = []

    def __call__(self, argv: Sequence[str], **_: Any) -> Result:
        if argv[0] == "corosync-cmapctl":
            nodes = range(self.configured)
            return Result(0, "".join(f"nodelist.node.{n}.ring0_addr (str) = a\n" for n in nodes))
        if argv[1] == "-e":
            self.set.append(argv[2])
            return Result(0)
        return Result(2, status(*(self.counts.pop(0) if len(self.counts) > 1 else self.counts[0])))


def test_what_the_tools_print() -> None:
    assert parse_status(status(5, 2, 3)) == Count(5, 2, 3)
    assert parse_status("Cannot initialize QUORUM service\n") is None
    text = (
        "nodelist.node.0.quorum_votes (u32) = 2\nnodelist.node.0.ring0_addr (str) = 10.0.0.1\n"
        "nodelist.node.1.ring0_addr (str) = 10.0.0.2\n"
        "nodelist.node.2.quorum_votes (u32) = 0\nnodelist.node.2.ring0_addr (str) = 10.0.0.3\n"
    )
    assert parse_configured(text) == 3


@pytest.mark.parametrize(
    ("configured", "count", "found"),
    [
        (5, (2, 2, 2), 2),
        (5, (5, 2, 3), None),  # no quorum
        (5, (5, 5, 3), None),
        (2, (3, 2, 2), None),
    ],
)
def test_lowered_votes_are_found(configured: int, count: tuple[int, int, int], found: int | None) -> None:
    assert lowered(Corosync(configured, count)) == found


def test_without_corosync_there_is_nothing_to_keep() -> None:
    def run(argv: Sequence[str], **_: Any) -> Result:
        raise CommandError(argv, "got timeout")

    assert lowered(run) is None


@pytest.mark.parametrize(
    ("configured", "counts", "again"),
    [
        (4, [(2, 2, 2), (2, 2, 2), (4, 2, 3)], ["2"]),  # counted a moment later
        (4, [(4, 3, 3)], []),  # somebody came meanwhile
        (2, [(2, 2, 2)], []),  # the other nodes were removed
    ],
)
def test_they_are_lowered_again_if_the_reload_took_the_quorum(
    configured: int, counts: list[tuple[int, int, int]], again: list[str]
) -> None:
    corosync = Corosync(configured, *counts)
    assert lower_again(2, corosync, sleep=lambda _: None) == bool(again)
    assert corosync.set == again
