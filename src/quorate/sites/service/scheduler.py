"""Finds the guests of this node that have changed, and forks a run for each."""

from __future__ import annotations

import math
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import field
from functools import cache, partial
from typing import Any, Final, NoReturn

from quorate.base.dataclass import dataclass
from quorate.base.failures import Failures
from quorate.cfs.sites.status import NodeStatus, read_statuses
from quorate.config.fw.model import CLUSTER_FILE
from quorate.config.guest import path_of
from quorate.config.sites.records import JOB, Link, Site
from quorate.guests.core.replicas.errors import BusyError
from quorate.guests.qemu.write_tracking.counts import query_counts
from quorate.guests.replication.unchanged.source import unchanged_states
from quorate.guests.workflows.registry import TYPES
from quorate.node.host import Host
from quorate.sites.errors import FAILURES, RunInterruptedError, one_line
from quorate.sites.kinds.table import KINDS
from quorate.sites.sending.run import send_guest
from quorate.sites.sending.verification import slice_due
from quorate.sites.service.board import Board
from quorate.sites.service.children import Children
from quorate.sites.service.records import Records
from quorate.sites.service.wakeups import listening
from quorate.storage.names import TREE_IMAGE
from quorate.storage.replicas.survey import Survey
from quorate.storage.storages import Storages

ROUND_SECONDS: Final = 0.25
"""While a run is going on."""
MIN_PAUSE: Final = 0.01
CHECKS_PER_LIMIT: Final = 15
"""Checks within a guest's ``max-loss``: every 4 s by default, which leaves a slow run time to catch up."""
SHORTEST_INTERVAL: Final = 2.0
STOPPED_FACTOR: Final = 4
"""A stopped guest is checked this much less often: that may run its storage's tools."""
FREEZE_FACTOR: Final = 20
"""A container is frozen for at most one part in so many."""
SCAN_FACTOR: Final = 4
"""A run that lists all files of a dataset is followed by a pause this much longer, within ``max-loss``."""
MAX_RUNS: Final = 24
MAX_FRESH_RUNS: Final = 6
"""A run that has taken `LONG_SECONDS` makes room for another, so that a first copy starves no guest."""
MAX_FIRST_RUNS: Final = 4
LONG_SECONDS: Final = 10.0
MAX_BACKOFF: Final = 15.0
CONFIRM_SECONDS: Final = 20.0
"""After this the other site must report the state that it was sent, or get another run."""


@dataclass(kw_only=True)
class _Sender:
    link: Link
    site: Site
    kind: str
    last: dict[str, Any] = field(default_factory=dict)
    """The result of the last run, if it succeeded."""
    succeeded: float = 0.0
    checked: float = 0.0
    not_before: float = 0.0
    failures: int = 0
    verified: int | None = None
    began: float = 0.0
    is_due: bool = True

    @property
    def interval(self) -> float:
        interval = max(SHORTEST_INTERVAL, self.link.max_loss / CHECKS_PER_LIMIT)
        return interval if self.last.get("is_running", True) else interval * STOPPED_FACTOR

    @property
    def next_round(self) -> float:
        """Guests with the same interval are checked together, at its multiples."""
        check = 0.0 if self.is_due else (self.checked // self.interval + 1) * self.interval
        return max(check, self.not_before)


def keep_sending(host: Host, board: Board) -> NoReturn:
    scheduler, failures, what = _Scheduler(host, board), Failures(), "schedule the runs to other sites"
    with listening(host.cfs) as wakeups:
        while True:
            wakeups.request()
            try:
                scheduler.run_round()
                failures.ended(what)
                wakeups.sleep(scheduler.pause())
            except FAILURES as err:
                failures.began(what, err, warn=False)  # such as while pmxcfs restarts
                host.clock.sleep(ROUND_SECONDS)


class _Scheduler:
    def __init__(self, host: Host, board: Board) -> None:
        self._host, self._board = host, board
        self._senders: dict[int, _Sender] = {}
        self._runs = Children[int]("pve-sites-run")
        self._records = Records(host.cfs)

    def run_round(self) -> None:
        now = self._host.clock.monotonic()
        for vmid, result in self._runs.reap():
            if vmid in self._senders:
                self._finish(vmid, self._senders[vmid], result or {"error": "the run was killed"}, now)
        if self._records.refresh(now):
            self._load()
        idle = {
            v: each
            for v, each in self._senders.items()
            if v not in self._runs.running and now >= each.not_before
        }
        if due := {v: each for v, each in idle.items() if not each.is_due and now >= each.next_round}:
            self._check(due, now)
        for vmid in sorted(
            (vmid for vmid, each in idle.items() if each.is_due), key=lambda vmid: idle[vmid].began
        ):
            if self._has_room(idle[vmid], now):
                self._start(vmid, idle[vmid], now)

    def pause(self) -> float:
        """Return the seconds until the next round has work, unless a record changes."""
        if self._runs.running:
            return ROUND_SECONDS
        next_round = min((each.next_round for each in self._senders.values()), default=math.inf)
        return max(MIN_PAUSE, next_round - self._host.clock.monotonic())

    def _load(self) -> None:
        guests, senders = self._records.guests, {}
        sites = {site.id: site for site in self._records.sites.values()}
        for vmid, link in self._records.links_on(self._host.node).items():
            if link.is_active and link.is_sending and link.site in sites:
                known = self._senders.get(vmid)
                if known is None or known.link.ownership.epoch != link.ownership.epoch:
                    known = _Sender(link=link, site=sites[link.site], kind=guests[vmid].kind)
                known.link, known.site, senders[vmid] = link, sites[link.site], known
        for vmid in self._runs.running.keys() & self._senders.keys() - senders.keys():
            self._runs.stop(vmid)
        self._senders = senders

    def _check(self, senders: Mapping[int, _Sender], now: float) -> None:
        """Only positive evidence spares a guest its run."""
        host, time, confirmed = self._host, self._host.clock.now(), {}
        status = read_statuses(host.cfs, time).get(host.node, NodeStatus())
        storages = Storages(host, Storages(host).definitions())
        running = [
            vmid for vmid, each in senders.items() if KINDS[each.kind].has_bitmaps and each.last["is_running"]
        ]
        counts, survey, path_of_volume = (
            query_counts(host.settings, running),
            Survey(host, storages.driver),
            cache(storages.path),
        )
        for vmid, sender in senders.items():
            last, peer = sender.last, status.peers.get(sender.link.id, {})
            sender.checked, sender.is_due = now, True
            is_denied = (
                peer.get("time", 0) > sender.succeeded + CONFIRM_SECONDS and peer["state"] != last["state"]
            )
            if is_denied or slice_due(last["sizes"], time, sender.link.id) != sender.verified:
                continue
            with suppress(*FAILURES):
                if self._fingerprint(vmid, sender) == last["fingerprint"]:
                    store, volumes = survey.store(vmid), last["sizes"]
                    if last["state"] in unchanged_states(
                        host, vmid, JOB, volumes, store, counts.get(vmid), path_of_volume
                    ) and KINDS[sender.kind].are_current(host, vmid, volumes, last["state"]):
                        sender.is_due, confirmed[sender.link.id] = False, {"time": time}
        self._board.post("sent", confirmed)

    def _fingerprint(self, vmid: int, sender: _Sender) -> int:
        """Return a number that changes with the config, the firewall's rules and the power state."""
        host, rules = self._host, b""
        with suppress(FileNotFoundError):
            rules = host.cfs.read(f"firewall/{vmid}.fw")
            rules += host.cfs.read(CLUSTER_FILE)  # which decides whether they are in effect
        config = host.cfs.read(path_of(host.node, sender.kind, vmid))
        return hash((config, rules, TYPES[sender.kind](host, vmid).is_stopped()))

    def _has_room(self, sender: _Sender, now: float) -> bool:
        running = [self._senders[vmid] for vmid in self._runs.running if vmid in self._senders]
        if not sender.link.has_copy and sum(not each.link.has_copy for each in running) >= MAX_FIRST_RUNS:
            return False
        return (
            len(running) < MAX_RUNS
            and sum(now - each.began < LONG_SECONDS for each in running) < MAX_FRESH_RUNS
        )

    def _start(self, vmid: int, sender: _Sender, now: float) -> None:
        sender.began = sender.checked = now
        self._board.post(
            "sent",
            {sender.link.id: {"running": self._host.clock.now(), "written": 0, "site": sender.site.name}},
        )
        self._runs.start(vmid, partial(self._send, vmid, sender))

    def _send(self, vmid: int, sender: _Sender) -> dict[str, Any]:
        host, link = self._host, sender.link
        due = slice_due(sender.last["sizes"], host.clock.now(), link.id) if sender.last else None
        try:
            fingerprint = self._fingerprint(vmid, sender)
            sent = send_guest(
                host,
                vmid,
                sender.site,
                link,
                verified_slice=None if due == sender.verified else due,
                progress=lambda written: self._board.post("sent", {link.id: {"written": written}}),
            )
        except (RunInterruptedError, BusyError) as err:
            return {"busy": one_line(err)}
        except FAILURES as err:
            return {"error": one_line(err)}
        return {
            "state": sent.state,
            "time": sent.time,
            "sizes": sent.sizes,
            "is_running": sent.description.is_running,
            "fingerprint": fingerprint,
            "freeze": sent.freeze,
            "repaired": sent.repaired,
            "verified": slice_due(sent.sizes, sent.time, link.id) if due is None else due,
        }

    def _finish(self, vmid: int, sender: _Sender, result: dict[str, Any], now: float) -> None:
        entry: dict[str, object] = {"running": 0}
        time = self._host.clock.now()
        if "state" in result:
            freeze = min(result["freeze"], sender.last.get("freeze", 0))  # one stall must not cost minutes
            sender.last, sender.succeeded, sender.verified = result, time, result["verified"]
            pause = FREEZE_FACTOR * freeze
            entry["long_freeze"] = math.ceil(freeze) if pause > sender.link.max_loss / 2 else 0
            if any(map(TREE_IMAGE.search, result["sizes"])):
                pause = max(pause, min(SCAN_FACTOR * (now - sender.began), sender.link.max_loss / 4))
            sender.failures, sender.is_due, sender.not_before = 0, False, now + pause
            entry |= {"state": result["state"], "time": result["time"], "error": "", "failed": 0}
            if result["repaired"]:
                self._host.out.warning(f"the standby of guest {vmid} differed in {result['repaired']} bytes")
                entry["repaired"] = time
        else:
            sender.failures += "error" in result
            sender.not_before = now + min(MAX_BACKOFF, SHORTEST_INTERVAL * max(1, sender.failures))
            entry |= {"error": result.get("error") or result["busy"], "failed": time * ("error" in result)}
            if sender.failures == 1 and "error" in result:
                self._host.out.line(f"unable to send guest {vmid}: {result['error']}")
        self._board.post("sent", {sender.link.id: entry})
