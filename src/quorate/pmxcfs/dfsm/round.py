"""One synchronisation of the group: what its members have sent so far, who is in sync by it. Data only."""

from __future__ import annotations

from quorate.corosync.address import Address
from quorate.pmxcfs.base import wire


class Round:
    """A round begins with a configuration of the group and takes the epoch of the SYNC_START it obeys."""

    def __init__(self) -> None:
        self.number = 0
        """Number of the last epoch that this process created."""
        self.epoch = wire.NO_EPOCH
        self.open = False
        """A SYNC_START was obeyed in this configuration."""
        self.own_state = b""
        self.state_sent = False
        """This node has sent its state in the current configuration."""
        self.states: dict[Address, bytes] = {}
        self.leader: Address | None = None
        self.updates: list[bytes] = []
        self.synced: set[Address] = set()
        """Members whose data is that of the leader."""
        self.left_out: frozenset[Address] = frozenset()
        """Members excluded from this configuration's synchronisation."""

    def configured(self, own: Address, time: int) -> None:
        """Start a local epoch for a new configuration; it applies until a SYNC_START replaces it."""
        self.number += 1
        self.epoch = wire.Epoch(self.number, time, own.nodeid, own.pid)
        self.open = False

    def begin(self) -> None:
        """Reset the round."""
        self.left_out = frozenset()
        self.free()
        self.synced.clear()

    def free(self) -> None:
        """Release the received states and updates."""
        self.states = {}
        self.updates = []
        self.leader = None
