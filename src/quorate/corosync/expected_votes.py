"""Expected votes that were lowered by hand (``pvecm expected``) outlive a change of the configuration.

Corosync recounts them whenever it reads its node list: without this, a cluster that was made writable with
fewer nodes would lose its quorum again at the next edit.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.process.commands import CommandError, Runner, run_command
from quorate.corosync.quorumtool import facts_of, number_of

STATUS: Final = ("corosync-quorumtool", "-s")
COUNT_ANEW: Final = ("corosync-cfgtool", "-R")
"""Corosync takes no number that costs quorum, but counts the configured votes whenever it is reloaded."""
NODE_LIST: Final = ("corosync-cmapctl", "nodelist.node.")
RECOUNT_SECONDS: Final = 5.0
"""Until Corosync has counted after a reload; it takes one round among the members."""
_POLL_SECONDS: Final = 0.1
_VOTES: Final = re.compile(r"^nodelist\.node\.\d+\.quorum_votes \(u32\) = (\d+)$", re.MULTILINE)
_ADDRESS: Final = re.compile(r"^nodelist\.node\.\d+\.ring0_addr ", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Count:
    """What the quorum tool says. ``present``: with the QDevice's, if it gives its vote."""

    expected: int
    present: int
    needed: int

    @property
    def quorate(self) -> bool:
        return self.present >= self.needed


def parse_status(text: str) -> Count | None:
    """From the output of STATUS; None if it has no votes in it."""
    facts = facts_of(text)
    expected, present, needed = (
        number_of(facts.get(name)) for name in ("Expected votes", "Total votes", "Quorum")
    )
    if expected is None or present is None or needed is None:
        return None
    return Count(expected, present, needed)


def parse_configured(text: str) -> int:
    """The votes of all nodes, from the output of NODE_LIST; a node without the key has one."""
    votes = _VOTES.findall(text)
    return sum(map(int, votes)) + len(_ADDRESS.findall(text)) - len(votes)


def lowered(run: Runner = run_command) -> int | None:
    """The expected votes, if they were lowered and there is quorum with them; None without Corosync."""
    try:
        count = _count(run)
        if count is None or not count.quorate or count.expected >= _configured(run):
            return None
    except CommandError:
        return None
    return count.expected


def lower_again(
    expected: int,
    run: Runner = run_command,
    monotonic: Callable[[], float] = time.monotonic,
    sleep: Callable[[float], None] = time.sleep,
) -> bool:
    """After a reload: set them once more if it took the quorum; whether they were. Raises CommandError."""
    if _configured(run) <= expected:
        return False
    end = monotonic() + RECOUNT_SECONDS
    while (count := _count(run)) is not None and count.expected == expected and monotonic() < end:
        sleep(_POLL_SECONDS)
    if count is None or count.quorate:
        return False
    run([STATUS[0], "-e", str(max(expected, count.present))])
    return True


def _count(run: Runner) -> Count | None:
    return parse_status(run(STATUS, check=False).stdout)


def _configured(run: Runner) -> int:
    return parse_configured(run(NODE_LIST).stdout)
