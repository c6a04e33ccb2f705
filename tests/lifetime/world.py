"""The models of all guests, the faults in force, and the judgement of each new view. No I/O."""

import itertools
from dataclasses import dataclass, field
from typing import NamedTuple

from tests.lifetime.model import ViolationError
from tests.lifetime.operations import SHARED
from tests.lifetime.view import AWAY, View

NODES = ("n1", "n2", "n3")
FIRST_RUN_SECONDS = 30
KILL_SECONDS = 50
"""An outage that is over sooner kills no guest that cannot be paused: its node has the long timers."""


class Outage(NamedTuple):
    nodes: tuple
    seconds: float
    """From the cut until the cluster had settled."""
    fenced: str = ""
    """The node that was cut off alone, if the master has taken its lock."""

    def may_end(self, seen):
        """Return whether a guest may have lost its process. ``seen``: the guest before the outage."""
        if seen.requested in ("", "ignored") or seen.node not in self.nodes:
            return False
        is_pausable = not any(volume.startswith("shared:") for volume in seen.disks.values())
        return bool(self.fenced) or (not is_pausable and self.seconds >= KILL_SECONDS)


@dataclass
class World:
    storages: tuple
    view: View = None
    guests: dict = field(default_factory=dict)
    backups: dict = field(default_factory=dict)
    """The possible states of the last backup, by ID and storage."""
    doomed: set = field(default_factory=set)
    """Guests whose creation or destruction is incomplete."""
    abandoned: set = field(default_factory=set)
    """Guests that have broken a rule. They are left as they are."""
    disturbed: set = field(default_factory=set)
    """Guests that may have a stale lock, since a task or its node was killed."""
    purged: set = field(default_factory=set)
    """IDs of which a destroyed guest may have left a replica, with a warning."""
    partial: set = field(default_factory=set)
    """Unused disks that a killed copy has left."""
    recovered: set = field(default_factory=set)
    """The guests that the admin has recovered from the failed node without HA."""
    is_off: bool = False
    """The failed node is certain to be off."""
    accepted: set = field(default_factory=set)
    down: str = ""
    is_planned: bool = False
    """Whether `down` was shut down cleanly."""
    before_failure: View = None
    full: tuple = ()
    """The node and the storage that has no space left."""
    maintenance: str = ""
    drained: str = ""
    marked: str = ""
    """The node on which another tool has snapshots."""
    is_late: bool = False
    """Whether the local storages of `down` will come some time after it."""
    outage: Outage = None
    """Of the step that is being judged. It has ended."""
    limited: set = field(default_factory=set)
    """The guests in a full pool."""
    has_site: bool = False
    is_link_cut: bool = False
    is_site_off: bool = False
    takeovers: dict = field(default_factory=dict)
    """By guest: whether it was forced. An entry lasts until the sites have agreed on the result."""
    left: dict = field(default_factory=dict)
    """The guests that are at the second site, as they were last seen at the first."""

    @property
    def has_contact(self):
        return self.has_site and not (self.is_link_cut or self.is_site_off)

    @property
    def forced(self):
        return {vmid for vmid, is_forced in self.takeovers.items() if is_forced}

    def is_up(self, node):
        return self.has_site and not self.is_site_off if node == AWAY else node != self.down

    def must_catch_up(self, seen):
        """Return whether nothing keeps a guest's standby from getting its present state."""
        is_sent = seen.link.get("is_sending") and not seen.lock
        return bool(is_sent and self.has_contact and not (self.down or self.full))

    def free_id(self, *, vm):
        taken = {*self.view.guests, *self.view.away, *self.abandoned}
        return next(vmid for vmid in map(str, itertools.count(100 if vm else 200)) if vmid not in taken)

    def fail(self, node, *, planned=False):
        self.is_off = True
        self.down, self.is_planned, self.before_failure = node, planned, self.view
        self.accepted.clear()
        self.recovered.clear()
        if not planned:
            self.disturbed |= {vmid for vmid, seen in self.view.guests.items() if seen.node == node}

    def judge(self, vmid, before, may=""):
        """Compare a guest with its model and with ``before``, as it was seen last. Raises ViolationError."""
        guest, seen = self.guests[vmid], self.view.guests.get(vmid)
        if seen is None:
            if vmid not in self.doomed:
                raise ViolationError(2, "the config is gone")
            del self.guests[vmid]
            self.doomed.remove(vmid)
            return
        if vmid in self.doomed:
            return
        if before and (before.node == AWAY) != (seen.node == AWAY):
            self._judge_takeover(before, seen)
            before = None
        elif before and (vmid in self.takeovers or not self.is_up(before.node)):
            may += " stop" * (vmid in self.takeovers or before.node == AWAY)
        if seen.standby and self.has_contact and self.is_up(seen.node) and self.is_up(seen.standby.node):
            self.takeovers.pop(vmid, None)
        if seen.is_moving or (seen.node == AWAY and self.is_site_off):
            return
        if "lock" in may:
            self.disturbed.add(vmid)
        if not seen.lock:
            self.disturbed.discard(vmid)
        elif vmid not in self.disturbed:
            raise ViolationError(4, f"the lock '{seen.lock}' remains although no task was killed")
        if before and self.outage:
            may += " stop" * self.outage.may_end(before)
            _judge_survival(before, seen, may)
        if before and before.node == (self.outage.fenced if self.outage else self.down) != seen.node:
            self._judge_failover(seen, before.node)
        elif before:
            _judge_removals(before, seen, may + " stop" * (self.down == seen.node))
        guest.see_keys(seen.disks)
        guest.note_moments()
        if seen.node == AWAY:  # a disk that is detached there becomes an unused one at home
            guest.release()

    def _judge_takeover(self, before, seen):
        vmid, guest = seen.vmid, self.guests[seen.vmid]
        if vmid not in self.takeovers:
            raise ViolationError(10, f"it has moved from {before.node} to {seen.node} without being asked to")
        if self.takeovers[vmid]:
            guest.take_by_force()
        guest.release()
        self.disturbed.discard(vmid)
        if seen.node == AWAY:
            self.left[vmid] = before
        elif not seen.is_moving:
            _judge_removals(self.left[vmid], seen, "stop")

    def _judge_failover(self, seen, failed):
        last = self.before_failure.guests.get(seen.vmid, seen)
        is_accepted = seen.vmid in self.accepted
        was_at_risk = seen.vmid in self.recovered or (not self.is_planned and last.requested == "started")
        is_shared = all(volume.startswith(SHARED) for volume in seen.disks.values())
        # Without a record before the failure, the first run ended meanwhile
        announced = (
            last.replicas.get(seen.node)
            or last.replicas.get(last.job.get("target"))  # its start failed there, and HA has moved it on
            or {"time": self.before_failure.reports[failed]["now"] - FIRST_RUN_SECONDS}
        )["time"]
        if (was_at_risk or is_accepted) and not is_shared:
            self.guests[seen.vmid].fail_over(failed, announced, accepted=is_accepted)


def _judge_survival(before, seen, may):
    has_migrated = "move" in may.split() and seen.node != before.node
    if before.process and "stop" not in may and not has_migrated:
        old, new = (
            f"process {each.pid} on {each.node} ({each.process or 'down'})" for each in (before, seen)
        )
        if old != new:
            raise ViolationError(8, f"it was {old} before the outage, and is {new} now")


def _judge_removals(before, seen, may):
    if before.process and not seen.process and "stop" not in may and seen.service.get("state") != "error":
        raise ViolationError(4, "it has stopped without being asked to")
    if len(seen.unused) < len(before.unused) and "unused" not in may:
        raise ViolationError(2, f"of the unused disks {before.unused}, only {seen.unused} are left")
    complete = {name for name, values in before.snapshots.items() if "snapstate" not in values}
    if (
        gone := complete
        - {name for name, values in seen.snapshots.items() if values.get("snapstate") != "lost"}
        - {"vzdump"}
    ) and "snapshots" not in may:
        raise ViolationError(2, f"the snapshots {sorted(gone)} are gone")
