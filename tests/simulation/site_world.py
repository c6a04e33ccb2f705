"""Two sites and one guest, for the real rules of ``config/sites/ownership``.

`Site` applies the rules as the modules named in its docstrings do. Messages are lost, repeated and reordered.
A power cut drops the clearances, any part of what was not flushed, and the messages on their way to the site.
"""

from __future__ import annotations

import itertools
import random
from dataclasses import dataclass, replace
from functools import partial

from quorate.config.sites import ownership
from quorate.config.sites.ownership import Ownership, Report, Role
from tests.simulation.replica_world import require

DUTIES = (
    "flush before a report",
    "flush before the activation",
    "flush the disclosure",
    "flush the received epoch",
    "wait for clearance",
    "lose clearances with the power",
    "clear only the epoch that asked",
    "send a last run",
    "send only after the activation",
)
"""What the callers of the rules must do, and a control can leave out."""
MAX_IN_FLIGHT = 8
NEXT_ROLES = {
    Role.OWNER: (Role.RELEASED, Role.DEPOSED),
    Role.RELEASED: (Role.OWNER, Role.STANDBY),
    Role.DEPOSED: (Role.OWNER, Role.STANDBY),
    Role.STANDBY: (Role.OWNER, Role.ARRIVING),
    Role.ARRIVING: (Role.OWNER, Role.STANDBY),
}


@dataclass(frozen=True)
class Link:
    own: Ownership
    is_active: bool = False
    is_sending: bool = False
    has_copy: bool = False


class Site:
    def __init__(self, world, link):
        self.world, self.rules, self.peer = world, world.rules, None
        self.versions = [link]
        """Of the link: the flushed one, and all later ones. None: the site does not have the guest."""
        self.marks, self.inbox, self.booted = set(), [], 0
        self.data, self.is_running, self.is_conflict = 0, False, False
        self.handover = self.incoming = self.acknowledged = None

    @property
    def link(self):
        return self.versions[-1]

    @property
    def role(self):
        return self.link and self.link.own.role

    def change(self, own=None, **values):
        require(not own or own.role in (self.role, *NEXT_ROLES[self.role]), "a role was skipped")
        if (new := replace(self.link, own=own or self.link.own, **values)) != self.link:
            self.versions.append(new)

    def flush(self, duty=""):
        if duty != self.world.dropped:
            del self.versions[:-1]

    def post(self, handler, *values):
        self.peer.inbox.append(partial(handler, *values))
        del self.peer.inbox[:-MAX_IN_FLIGHT]

    # exchange, service/messenger, service/session

    def tell(self):
        self.flush("flush before a report")
        return self.rules.report(self.link.own)

    def absorb(self, theirs):
        old, new = self.link.own, self.rules.observe(self.link.own, theirs)
        self.change(new)
        if old.role is Role.ARRIVING and new.role is Role.OWNER:
            self.marks.add(new.epoch)
            self.change(is_sending=True)
            self.world.note_move(self)

    def ask(self):
        if self.link:
            self.post(self.peer.respond, self.tell(), self.link.own.epoch, self.booted)

    def respond(self, theirs, epoch, booted):
        if self.link:
            self.absorb(theirs)
        self.post(self.peer.note_response, self.link and self.tell(), epoch, booted)

    def note_response(self, theirs, epoch, booted):
        if self.link and booted == self.booted:  # else its connection is gone
            if theirs:
                self.absorb(theirs)
            own = self.link.own
            is_answer = own.epoch == epoch or self.world.dropped == "clear only the epoch that asked"
            if is_answer and self.rules.gives_clearance(own, theirs):
                self.marks.add(own.epoch)
            self.is_conflict = is_answer and self.rules.is_conflict(own, theirs)

    def exchange(self):
        if self.link:
            self.ask()
            self.peer.inbox.pop()()
            self.inbox.pop()()

    # service/scheduler, sending/run, standby/run

    def open_run(self):
        """Return the run, whose commit is then on its way; None if it has failed."""
        if self.role is not Role.OWNER or not self.link.is_sending:
            return None
        if not (
            self.link.is_active or self.handover or self.world.dropped == "send only after the activation"
        ):
            return None  # its report would confirm a grant that a power cut can still undo
        if (disclosed := self.rules.disclose(self.link.own)) != self.link.own:
            self.change(disclosed)
            self.flush("flush the disclosure")
        peer = self.peer
        if peer.link:
            peer.absorb(self.rules.report(self.link.own))
        else:
            peer.versions.append(Link(Ownership()))
        if not peer.is_standby():
            return None
        peer.incoming = peer.commit(run := self.world.tick(), self.link.own.epoch, self.data)
        return run

    def commit(self, run, epoch, data):
        if self.link.own.accepts_runs:
            if self.link.own.epoch != epoch:
                self.change(self.rules.receive(self.link.own, epoch))
                self.flush("flush the received epoch")
            yield
            if self.is_standby():
                self.data = data
                yield
                self.change(self.rules.received(self.link.own), has_copy=True)
                self.peer.acknowledged = run

    def is_standby(self):
        return self.link.own.accepts_runs and not (self.link.is_active or self.is_running)

    def receive(self):
        next(self.incoming or iter(()), None)

    def finish_run(self):
        for _ in self.incoming or ():
            pass

    def replicate(self):
        if self.handover is None and self.open_run():
            self.peer.finish_run()

    # settling, handover, guests/core/sites/start_gate

    def settle(self):
        if not self.link:
            return
        if self.handover is not None:
            if next(self.handover, "done"):
                self.handover = None
        elif self.role is not Role.OWNER:
            self.is_running = False
            self.change(is_active=False, has_copy=self.link.has_copy or self.link.is_active)
        elif self.link.own.request:
            self.handover = self.hand_over(self.link.own.request)
        else:
            if not self.link.is_active:
                self.flush("flush before the activation")
                self.incoming = None
                self.change(is_active=True)
            self.start()

    def hand_over(self, served):
        has_sent = False
        if self.link.own.request == served and self.link.is_sending:
            self.is_running = False
            self.change(is_active=False)
            yield
            run = self.open_run()
            yield
            if run and self.world.random.random() < 0.8:
                self.peer.finish_run()
            has_sent = (run and self.acknowledged == run) or self.world.dropped == "send a last run"
            yield
        if has_sent:
            self.change(self.rules.release(self.link.own, served, self.world.token()), has_copy=True)
        else:
            self.change(self.rules.decline(self.link.own, served))

    def start(self):
        if self.link and self.link.is_active and self.link.own.may_run:
            is_cleared = not self.link.own.is_disclosed or self.link.own.epoch in self.marks
            if is_cleared or self.world.dropped == "wait for clearance":
                self.is_running = True
                self.write()

    def write(self):
        if self.is_running:
            self.data = self.world.tick()

    # takeover, protection, and the destruction of a standby

    def request(self):
        if self.link and self.link.has_copy:
            self.change(self.rules.request(self.link.own))

    def give_up(self):
        if self.link:
            self.change(self.rules.give_up(self.link.own))

    def protect(self):
        if self.link and self.link.own.may_run:
            self.change(is_sending=True)

    def force(self):
        if self.link and (self.link.has_copy or self.link.is_active) and self.world.may_force():
            old = self.link
            new = self.rules.force(old.own, self.world.token())
            self.change(new, is_sending=old.is_sending and not old.own.accepts_runs)
            self.marks.add(new.epoch)

    def resign(self):
        if self.role is Role.OWNER and self.is_conflict:
            self.change(self.rules.resign(self.link.own))
            self.is_conflict = False

    def destroy(self):
        if self.role in (Role.STANDBY, Role.ARRIVING) and self.is_standby() and self.world.may_destroy():
            self.versions.append(None)
            self.flush()
            self.incoming = self.handover = None
            self.booted = self.world.tick()  # no response belongs to the next standby

    # Faults

    def deliver(self):
        if self.inbox:
            self.inbox.pop(self.world.random.randrange(len(self.inbox)))()

    def repeat(self):
        if self.inbox:
            self.world.random.choice(self.inbox)()

    def lose(self):
        if self.inbox:
            self.inbox.pop(self.world.random.randrange(len(self.inbox)))

    def kill_tasks(self):
        self.handover = self.incoming = None

    def lose_unflushed(self):
        del self.versions[1:]
        self.cut_power()

    def cut_power(self):
        self.kill_tasks()
        self.versions = [self.world.random.choice(self.versions)]
        self.inbox, self.booted = [], self.world.tick()
        self.is_running = self.is_conflict = False
        if self.world.dropped != "lose clearances with the power":
            self.marks.clear()


PROGRESS = (Site.settle,) * 6 + (Site.exchange, Site.replicate, Site.request, Site.ask, Site.deliver)
OTHERS = (
    *(Site.ask, Site.deliver, Site.repeat, Site.lose, Site.exchange, Site.receive, Site.start, Site.write),
    *(Site.give_up, Site.protect, Site.force, Site.force, Site.resign, Site.destroy),
    *(Site.kill_tasks, Site.cut_power, lambda site: site.handover or site.open_run()),
)


class World:
    """``forces``, ``destroys``: how many the administrators use at most. ``dropped``: one of `DUTIES`."""

    def __init__(self, seed, *, forces=0, destroys=0, rules=ownership, dropped=None):
        self.random, self.rules, self.dropped = random.Random(seed), rules, dropped
        self.tick = partial(next, itertools.count(1))
        self._forces, self._destroys = forces, destroys
        self.forced, self.destroyed, self.moves = [], 0, 0
        first = Link(Ownership(role=Role.OWNER, epoch=self.token()), is_active=True, is_sending=True)
        self.sites = home, other = Site(self, first), Site(self, None)
        home.peer, other.peer = other, home

    def token(self):
        return f"{self.tick():032x}"

    def may_force(self):
        if is_allowed := len(self.forced) < self._forces:
            self.forced.append(self.tick())
        return is_allowed

    def may_destroy(self):
        self.destroyed += (is_allowed := self.destroyed < self._destroys)
        return is_allowed

    def walk(self, steps):
        """Each walk has its own choice of faults, so that some get far and others fail often."""
        actions = [*PROGRESS, *(each for each in OTHERS if self.random.random() < 0.6)]
        for _ in range(steps):
            self.random.choice(actions)(self.random.choice(self.sites))
            self.check()

    def play(self, story):
        """``story``: words such as ``a.settle``; the guest is first at site "a"."""
        for name, _, action in (word.partition(".") for word in story.split()):
            getattr(self.sites["ab".index(name)], action)()
            self.check()

    def note_move(self, site):
        self.moves += 1
        require(self.forced or site.data == site.peer.data, "5: a planned move has lost a write")

    def check(self):
        if len(self.forced) < 2:
            require(not any(site.is_conflict for site in self.sites), "6: a conflict needs two forces")
            if all(site.is_running for site in self.sites):
                require(self.forced, "1: both sites run the guest")
                booted = max(site.booted for site in self.sites if not self._has_forced(site))
                require(booted < self.forced[0], "2: the former owner has started after a power cut")

    def check_first_contact(self):
        if len(self.forced) < 2 and all(site.is_running for site in self.sites):
            self.random.choice(self.sites).exchange()
            for site in self.sites:
                site.kill_tasks()
                site.settle()
            require(not all(site.is_running for site in self.sites), "2: the former owner keeps running")

    def check_recovery(self):
        """End all faults. The sites must agree on one owner, or show what `GuestState.problems` reports."""
        for site in self.sites:
            site.inbox.clear()
        for site in self.sites * 20:
            site.exchange()
            site.settle()
            self.check()
        roles = {site.role for site in self.sites}
        running = [site for site in self.sites if site.is_running]
        if roles == {Role.OWNER}:
            require(all(site.is_conflict for site in self.sites), "6: two owners report no conflict")
        elif not running:
            is_gone, is_disowned = None in roles, roles <= {Role.STANDBY, Role.DEPOSED, Role.ARRIVING}
            require(is_gone or (is_disowned and self.forced), f"6: no site runs the guest: {roles}")
        else:
            self._check_return(*running)

    def _check_return(self, owner):
        """Two commands move the guest, whatever has happened before."""
        other = owner.peer
        require(other.role not in (Role.RELEASED, Role.ARRIVING) or self.forced, "6: a move never ends")
        owner.protect()
        for _ in range(20):
            owner.replicate()
            other.exchange()
            if other.role is Role.OWNER:
                break
            other.request()
            for site in self.sites * 6:
                site.exchange()
                site.settle()
        other.settle()
        require(other.is_running and not owner.is_running, "6: the guest cannot be moved any more")

    def _has_forced(self, site):
        return int(site.link.own.epoch, 16) == self.forced[0] + 1

    def lie(self, victim, steps):
        """Replace the victim's peer by one that sends anything, with all the tokens that it has learned."""
        choose, peer = self.random.choice, victim.peer.link
        known = {"", "f" * 32, *([peer.own.epoch, peer.own.claim, peer.own.grant] if peer else ())}
        for _ in range(steps):
            before, told = victim.link.own, victim.tell()
            tokens = sorted(known := known | {told.claim, told.quote, told.grant})
            numbers = (0, 1, told.attempt, told.request, told.settled, told.settled + 1, 1 << 53)
            victim.absorb(
                Report(
                    role=choose([*Role]),
                    **{key: choose(tokens) for key in ("claim", "quote", "grant")},
                    **{key: choose(numbers) for key in ("attempt", "request", "settled")},
                )
            )
            after = victim.link.own
            if before.role in (Role.STANDBY, Role.DEPOSED):
                require(after.role is before.role, "4: a message has made an owner unasked")
            if before.role is Role.OWNER and not before.is_disclosed:
                require(after == before, "4: a site that was taken over has got at the guest")
