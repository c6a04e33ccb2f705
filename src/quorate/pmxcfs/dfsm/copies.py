"""Whether the copies of the database in the group are enough to write to it (decision 92). No I/O.

Quorum counts Corosync's votes, not copies. A node whose pmxcfs is down still votes, and may be the only one
that has the latest changes.
"""

from __future__ import annotations

from collections.abc import Mapping, Set

from quorate.base.dataclass import dataclass


@dataclass(frozen=True, slots=True)
class Voters:
    """The configured nodes' votes, by node ID."""

    votes: Mapping[int, int]
    tie_breaker: bool = False
    """A QDevice or an option such as ``two_node`` can give quorum to nodes without a majority."""

    def majority(self, nodes: Set[int]) -> bool:
        """Return whether these nodes have more than half of the votes."""
        return 2 * sum(self.votes.get(node, 0) for node in nodes) > sum(self.votes.values())

    def absent(self, nodes: Set[int]) -> frozenset[int]:
        return frozenset(self.votes) - nodes

    def suffice(self, copies: Set[int], missing: Set[int], outlived: Set[int]) -> bool:
        """Return whether a daemon that was away may write without the live members ``missing``.

        ``outlived``: nodes that left the group before this one. They wait for this node, so it need not wait
        for them, unless they could have formed a majority.
        """
        if not missing or self.majority(copies):
            return True
        return self.tie_breaker and missing <= outlived and not self.majority(self.absent(copies))

    def can_be_overtaken(self, copies: Set[int], missing: Set[int]) -> bool:
        """Return whether the other nodes could go on without a change once the daemons of ``copies`` die."""
        return bool(missing) and self.majority(self.absent(copies))

    def may_have_missed_changes(self, members: Set[int]) -> bool:
        """Return whether the nodes outside ``members`` can have had quorum without any of them."""
        return bool(self.absent(members)) and (self.tie_breaker or not self.majority(members))
