"""The main process of ``pve-sites``. It only reads /etc/pve and forks, so no storage or link can block it."""

from __future__ import annotations

import json
import os
import socket
from collections import Counter
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from functools import partial
from itertools import count
from typing import Final

from quorate.base.failures import Failures
from quorate.base.notification import tell_ready
from quorate.base.settings import Settings
from quorate.cfs.errors import CfsError
from quorate.cfs.sites import clearance, status as statuses
from quorate.config.maintenance.fields import to_values
from quorate.config.sites.ownership import Role
from quorate.config.sites.records import Link, Site
from quorate.guests.workflows.registry import import_types
from quorate.node.host import Host
from quorate.sites.errors import FAILURES
from quorate.sites.link.sockets import LINK_UID, listen_at, session_socket
from quorate.sites.service import session
from quorate.sites.service.board import Board
from quorate.sites.service.children import Children, LogOutput, unwind_on_sigterm
from quorate.sites.service.link_keeper import LinkKeeper
from quorate.sites.service.messenger import keep_exchanging
from quorate.sites.service.records import Records
from quorate.sites.service.scheduler import keep_sending
from quorate.sites.service.upkeep import run_upkeep, stop_tracking
from quorate.sites.service.wakeups import Wakeups, listening
from quorate.sites.settling import settle, start_waiting

ROUND_SECONDS: Final = 0.2
"""At least, between two rounds."""
PUBLISH_SECONDS: Final = 1.0
QUIET_PUBLISH_SECONDS: Final = 3.0
"""Instead, while no child reports anything and no record changes."""
RETRY_SECONDS: Final = 5.0
UPKEEP_SECONDS: Final = 60.0
START_CHECK_SECONDS: Final = 600.0
QUORUM_GRACE: Final = 60.0
"""A node without quorum for longer may have outlived its site, and gives its clearances up."""
MAX_SESSIONS: Final = 256
_SCHEDULER: Final = ""
"""Its key among the messengers, whose keys are their sites' IDs."""


def serve(settings: Settings) -> None:
    """Run until SIGTERM or SIGINT. Raises OSError."""
    import_types()
    is_stopping = unwind_on_sigterm()
    (runtime := settings.at(clearance.RUNTIME)).mkdir(exist_ok=True)
    (runtime / "started").touch()
    host = Host(settings=settings, out=LogOutput())
    _allow_bbr(host)
    with listen_at(session_socket(settings), owner=LINK_UID) as listener, listening(host.cfs) as wakeups:
        daemon = _Daemon(host, listener, wakeups)
        tell_ready()
        with suppress(KeyboardInterrupt):
            while not is_stopping():
                daemon.run_round()
        daemon.stop()


class _Daemon:
    def __init__(self, host: Host, listener: socket.socket, wakeups: Wakeups) -> None:
        self._wakeups = wakeups
        self._host, self._listener, self._board = host, listener, Board(host.settings)
        self._link, self._failures, self._numbers = LinkKeeper(host), Failures(), count()
        private = (listener, self._board.inbox)
        self._sessions = Children[int]("pve-sites-in", private)
        self._workers = Children[str]("pve-sites", private)
        self._jobs = Children[int]("pve-sites-job", private)
        """By VMID; 0 is the upkeep."""
        self._sites: Mapping[str, Site] = {}
        self._links: Mapping[int, Link] = {}
        self._local: dict[int, Link] = {}
        self._untracked: dict[int, Link] = {}
        self._retry: dict[int, float] = {}
        self._records, self._quorate = Records(host.cfs), host.clock.monotonic()
        self._next_round = self._next_publish = self._next_quiet = self._next_upkeep = self._next_check = 0.0
        self._published: tuple[object, float] = (None, 0.0)

    def run_round(self) -> None:
        clock = self._host.clock
        due = self._next_round if self._jobs.running else max(self._next_publish, self._next_quiet)
        sockets = (self._listener, self._board.inbox)
        ready = self._wakeups.sleep(max(due, self._next_round) - clock.monotonic(), sockets)
        self._wakeups.request()
        if {*ready} - {*sockets}:  # a record has changed
            self._next_publish = self._next_quiet = 0.0
        try:
            if self._board.inbox in ready:
                self._board.collect()
                self._next_quiet = 0.0
            if self._listener in ready:
                self._accept()
            if (now := clock.monotonic()) >= self._next_round:
                self._next_round = now + ROUND_SECONDS
                self._follow(now)
                self._failures.ended("serve the other sites")
        except FAILURES as err:
            self._failures.began("serve the other sites", err, warn=not isinstance(err, CfsError))
        if clock.monotonic() - self._quorate > QUORUM_GRACE:
            for mark in clearance.read_marks(self._host.settings):
                clearance.remove_mark(self._host.settings, mark)

    def stop(self) -> None:
        """The children get SIGTERM when this process exits, and systemd waits for them."""
        self._link.stop()
        self._board.save()
        with suppress(CfsError):
            statuses.withdraw(self._host.cfs)

    def _accept(self) -> None:
        with self._listener.accept()[0] as stream:
            if len(self._sessions.running) < MAX_SESSIONS:
                self._sessions.start(
                    next(self._numbers), partial(session.serve, self._host, self._board, stream)
                )

    def _follow(self, now: float) -> None:
        for children in (self._sessions, self._workers):
            for _ in children.reap():
                self._next_quiet = 0.0
        for vmid, _ in self._jobs.reap():
            self._retry[vmid] = now + RETRY_SECONDS
            self._records.expire()
        if self._records.refresh(now):
            self._load(now)
        if now >= self._next_publish and now >= self._next_quiet:
            self._next_publish, self._next_quiet = now + PUBLISH_SECONDS, now + QUIET_PUBLISH_SECONDS
            self._start_workers()
            self._publish(now)

    def _load(self, now: float) -> None:
        before, sites, self._links = self._local, self._records.sites, self._records.links
        self._board.vmids = {link.id: vmid for vmid, link in self._links.items()}
        self._local = self._records.links_on(self._host.node)
        for vmid, link in self._local.items():
            if vmid in before and before[vmid].ownership != link.ownership:
                self._retry.pop(vmid, None)
            if vmid in before and before[vmid].is_sending and not link.is_sending and link.is_active:
                self._untracked[vmid] = link
            if not link.ownership.may_run and (
                vmid not in before
                or (before[vmid].described, before[vmid].phase) != (link.described, link.phase)
            ):
                self._next_upkeep = self._next_check = now
        if sites != self._sites:
            self._next_upkeep = self._next_check = now
        self._sites = sites
        self._next_publish = self._next_quiet = now

    def _start_workers(self) -> None:
        wanted = {
            site.id: partial(keep_exchanging, self._host, self._board, site)
            for site in self._sites.values()
            if site.id
        }
        if wanted:
            wanted[_SCHEDULER] = partial(keep_sending, self._host, self._board)
        for key in self._workers.running.keys() - wanted.keys():
            self._workers.stop(key)
        for key in wanted.keys() - self._workers.running.keys():
            self._workers.start(key, wanted[key])

    def _start_jobs(self, now: float) -> None:
        host = self._host
        waiting = {path.name for path in clearance.waiting_marker(host.settings, "").glob("*")}
        for vmid, link in self._local.items():
            if vmid in self._jobs.running or now < self._retry.get(vmid, 0.0):
                continue
            if not link.is_settled:
                self._jobs.start(vmid, partial(settle, host, vmid))
            elif str(vmid) in waiting and link.is_active and clearance.is_cleared(host.settings, link):
                self._jobs.start(vmid, partial(start_waiting, host, vmid))
        for vmid in self._untracked.keys() - self._jobs.running.keys():  # its link may be gone already
            self._jobs.start(vmid, partial(stop_tracking, host, vmid, self._untracked.pop(vmid)))
        if now >= self._next_upkeep and 0 not in self._jobs.running:
            self._jobs.start(0, partial(run_upkeep, host, self._board, checks_starts=now >= self._next_check))
            self._next_upkeep = now + UPKEEP_SECONDS
            if now >= self._next_check:
                self._next_check = now + START_CHECK_SECONDS

    def _publish(self, now: float) -> None:
        host, board = self._host, self._board
        others = statuses.read_statuses(host.cfs, host.clock.now())
        self._link.read_status()
        self._link.configure(self._sites, Counter(name for each in others.values() for name in each.busy))
        owned = {link.id for link in self._local.values() if link.ownership.role is Role.OWNER}
        board.keep_only(
            [link.id for link in self._local.values()], owned, [link.id for link in self._links.values()]
        )
        is_quorate = host.cfs.quorate()
        cleared = self._share_clearances(others) if is_quorate else {}
        busy = sorted({run["site"] for run in board.status.sent.values() if run.get("running")})
        status = replace(board.status, **self._link.status, cleared=cleared, busy=busy)
        last, published = self._published
        if (text := json.dumps(to_values(status))) != last or now - published > statuses.FRESH_SECONDS / 4:
            statuses.publish(host.cfs, replace(status, time=host.clock.now()))
            self._published = text, now
        if is_quorate:
            self._quorate = now
            self._start_jobs(now)

    def _share_clearances(self, others: Mapping[str, statuses.NodeStatus]) -> dict[str, str]:
        """Any node may have to start a guest while the other site is unreachable."""
        settings, marks = self._host.settings, clearance.read_marks(self._host.settings)
        wanted = {
            link.id: clearance.mark_of(link)
            for link in self._links.values()
            if link.ownership.role is Role.OWNER
        }
        offered = {
            mark for node, each in others.items() if node != self._host.node for mark in each.cleared.values()
        }
        for mark in offered.intersection(wanted.values()) - marks:
            clearance.add_mark(settings, mark)
        return {link: mark for link, mark in wanted.items() if mark in marks or mark in offered}


def _allow_bbr(host: Host) -> None:
    """The link's process has no privileges, and so may choose only what this list has."""
    allowed = host.settings.at("/proc/sys/net/ipv4/tcp_allowed_congestion_control")
    with suppress(OSError), socket.socket() as probe:
        probe.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"bbr")  # loads its module
        if "bbr" not in (names := allowed.read_text().split()):
            allowed.write_text(" ".join([*names, "bbr"]) + os.linesep)
