"""One node's health monitoring: runs the checks, assesses its guests, and publishes the report."""

from __future__ import annotations

import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Final

from quorate.base.records import Record
from quorate.cfs.errors import CfsError
from quorate.guests.core.revived_configs import publish_revived
from quorate.guests.start.published import PublishedChecks
from quorate.guests.workflows.record_upkeep import update_records
from quorate.ha.pauses import local_pauses
from quorate.health.checks.guests import guest_troubles
from quorate.health.checks.ha import is_configured
from quorate.health.checks.table import CHECKS, QUICK, RARE, REGULAR, Check
from quorate.health.doctor.problems import Kind
from quorate.health.doctor.trouble import Trouble
from quorate.health.monitor.arrivals import Arrivals
from quorate.health.monitor.findings import Finding, to_findings
from quorate.health.monitor.local_facts import collect_facts
from quorate.health.monitor.notifier import Notifier
from quorate.health.monitor.reports import Report, refresh_requests, to_values
from quorate.health.monitor.runner import Runner
from quorate.health.monitor.start_checks import StartChecks
from quorate.health.monitor.verdict import read_verdict
from quorate.health.protection import node_facts
from quorate.health.protection.assessment import Assessment, assess
from quorate.health.protection.site_loss import site_answers
from quorate.health.protection.snapshot import Snapshot
from quorate.node.host import Host
from quorate.notify.detached import SENDER_TIMEOUT
from quorate.notify.sender import resend
from quorate.storage.content.listing import RECHECK_KEY

SINCE_FILE: Final = "/var/lib/pve-manager/health.json"
VERSION: Final = 1
MAX_INTERVAL: Final = 40.0
MANY_GUESTS: Final = 20
CPU_SHARE: Final = 0.005
"""With more guests the rounds become rarer, up to `MAX_INTERVAL`, to stay within this share of a core."""
IDLE_POLL: Final = 2.0
BUSY_POLL: Final = 0.1
PEER_TIMEOUT: Final = 30.0
"""Seconds that a refresh waits for the other nodes' start checks."""
RECHECK_PAUSE: Final = 20.0
"""Seconds between two checks of the backups that listings have asked for."""
COVERED_ELSEWHERE: Final = frozenset(
    {
        *(Kind.NO_QUORUM, Kind.NODE_OFFLINE),  # by the verdict, without delay
        *(Kind.HA_NO_FAILOVER, Kind.HA_MEMORY, Kind.BACKUP_UNAVAILABLE),  # for each guest
    }
)
_START_FACTS: Final = frozenset(
    (
        Kind.STORAGE_INACTIVE,
        Kind.STORAGE_READ_ONLY,
        Kind.STUCK_MOUNT,
        Kind.REPLICA_MISSING,
        Kind.MAPPING_MISMATCH,
    )
)
"""When one of these appears or clears, the start checks are repeated."""


class Monitor:
    def __init__(self, host: Host) -> None:
        self._host, self._notifier = host, Notifier(host)
        self._starts, self._peers_due = StartChecks(host), 0.0
        self._arrivals = Arrivals(host)
        own = (
            Check("the start checks", self._start_check_failures, interval=QUICK),
            Check("the node's facts", self._publish_facts, interval=QUICK),
            Check("the revived configs", _publish_revived, interval=QUICK),
            Check("the guests", self._assess, interval=QUICK),
            Check("the spooled notifications", _resend, timeout=SENDER_TIMEOUT, interval=REGULAR),
            Check("the guests' records", _update_records, interval=RARE),
        )
        self._runner = Runner(host, (*(check for check in CHECKS if not check.is_deep), *own))
        self._record = Record(host.settings.at(SINCE_FILE), version=VERSION, mode=0o644, durable=False)
        self._since: dict[str, int] = (
            self._record.read_if_valid(
                lambda values: {key: int(since) for key, since in values["since"].items()}
            )
            or {}
        )
        self._guests: Mapping[int, Assessment] = {}
        self._site_states: Mapping[int, str] = {}
        self._guest_troubles: list[Trouble] = []
        self._online: list[str] = []
        self._requests: set[str] = set()
        self._rechecks: Mapping[str, bytes] = {}
        self._recheck_due = 0.0
        self._refreshed: set[str] | None = None
        """The requests after which all checks have run; None until they have run once."""
        self._inputs: object = None
        self._due = host.clock.monotonic() + QUICK

    def step(self) -> float:
        """Do what is due; return the seconds to the next step. Raises QuorateError, OSError, ValueError."""
        cfs, now = self._host.cfs, self._host.clock.monotonic()
        changes, requests = cfs.changes(), refresh_requests(cfs)
        if not cfs.mounted():  # every file would appear to be missing
            return IDLE_POLL
        if requests - self._requests:
            self._runner.make_due()
            self._peers_due = now + PEER_TIMEOUT
        if now >= self._recheck_due and (rechecks := cfs.status_of_all(RECHECK_KEY)) != self._rechecks:
            self._rechecks, self._recheck_due = rechecks, now + RECHECK_PAUSE
            self._runner.make_due(only_backups=True)
        self._requests, is_busy = requests, self._runner.poll(now)
        problems = {
            (each.kind, each.subject) for each in self._runner.troubles() if each.kind in _START_FACTS
        }
        is_busy |= self._starts.step(now, changes, requests, problems)
        if not is_busy and self._refreshed != requests and now < self._peers_due:
            is_busy = self._awaits_start_checks(requests - (self._refreshed or set()))
        if not is_busy and self._refreshed != requests:
            self._refreshed, self._due = requests, now
        pauses = {sid: each.was_killed for sid, each in local_pauses(self._host.settings).items()}
        inputs = (changes.starttime, changes.clinfo, pauses)
        if now >= self._due or (self._refreshed is not None and inputs != self._inputs):
            self._inputs, self._due, cpu = inputs, now + QUICK, time.process_time()
            self._round(now)
            if len(self._guests) > MANY_GUESTS:
                self._due = now + min(MAX_INTERVAL, max(QUICK, (time.process_time() - cpu) / CPU_SHARE))
        self._notifier.collect(now)
        return BUSY_POLL if is_busy or self._notifier.is_sending else IDLE_POLL

    def _awaits_start_checks(self, requests: set[str]) -> bool:
        """Return whether the assessment of this node's guests would use results from before the requests."""
        host = self._host
        checks, members = PublishedChecks(host.cfs), host.cfs.members().nodes
        nodes = (
            node for node, each in members.items() if each.online and checks.is_fresh(node, host.clock.now())
        )
        return is_configured(host) and any(not requests <= {*checks.heads[node].refreshed} for node in nodes)

    def _start_check_failures(self, host: Host) -> list[Trouble]:
        text, commands = f"the start checks: {self._starts.failure}", ("journalctl -b -u pve-health",)
        return [Trouble(Kind.CHECK_FAILED, text, commands)] if self._starts.failure else []

    def _round(self, now: float) -> None:
        host = self._host
        started = int(host.clock.now())
        self._runner.run_quick(now)
        troubles = [each for each in self._runner.troubles() if each.kind not in COVERED_ELSEWHERE]
        findings = to_findings([*troubles, *self._guest_troubles], host.node, started, self._since)
        report = Report(
            time=started,
            online=self._online,
            findings=findings,
            states={vmid: [answer.state for answer in pair] for vmid, pair in self._guests.items()},
            answers={vmid: [answer.to_api() for answer in pair] for vmid, pair in self._guests.items()},
            refreshed=sorted(self._refreshed or ()),
            local_only=[vmid for vmid, pair in self._guests.items() if "local-only" in pair.backup.details],
            site_states=self._site_states,
        )
        self._publish(to_values(report))
        try:
            self._notifier.step(now)
        finally:
            self._remember(findings)

    def _remember(self, findings: list[Finding]) -> None:
        kept = self._since if self._refreshed is None else {}
        since = kept | {finding.key: finding.since for finding in findings}
        if since != self._since:
            self._since = since
            self._record.write({"since": since})

    def _publish(self, values: Mapping[str, bytes]) -> None:
        cfs = self._host.cfs
        if changed := [(key, value) for key, value in values.items() if cfs.status_get(key) != value]:
            cfs.status_set_many(changed)

    def _found(self, kind: Kind, *, by_part: bool = False) -> dict[str, int]:
        """Return by VMID when a check last found this problem."""
        return {
            each.subject.partition("/")[2] + (f" {each.part}" if by_part else ""): slot.time
            for slot in self._runner.slots
            for each in slot.troubles
            if each.kind is kind
        }

    def _publish_facts(self, host: Host) -> list[Trouble]:
        facts = collect_facts(host, self._found(Kind.BACKUP_UNAVAILABLE), self._found(Kind.REPLICA_MISSING))
        facts = replace(facts, missing_copies=self._found(Kind.BACKUP_UNAVAILABLE, by_part=True))
        self._publish({node_facts.KEY: facts.to_value()})
        return []

    def _assess(self, host: Host) -> list[Trouble]:
        self._guests, self._site_states = {}, {}  # unknown if this fails
        snapshot = Snapshot(host)
        self._online = sorted(node for node, online in snapshot.online.items() if online or node == host.node)
        nodes = {host.node, *self._proxmox_nodes_to_assess(snapshot)}
        unverified = self._arrivals.step(
            snapshot.state.guests, has_proxmox=bool(snapshot.proxmox), watched=nodes
        )
        if owners := {vmid: each.node for vmid, each in snapshot.state.guests.items() if each.node in nodes}:
            self._guests = assess(snapshot, owners.keys() - unverified)
            sites = site_answers(host, owners)
            self._site_states = {vmid: each.state for vmid, each in sites.items() if each.state != "none"}
        self._guest_troubles = [
            *guest_troubles(self._guests, owners, snapshot.proxmox, is_quorate=host.cfs.quorate())
        ]
        return []

    def _proxmox_nodes_to_assess(self, snapshot: Snapshot) -> set[str]:
        """Return those whose `Verdict.assessor` this node is once it has reported."""
        nodes = snapshot.proxmox & {*self._online}
        if nodes and any(node < self._host.node for node in read_verdict(self._host.settings).current):
            return set()
        return nodes


def _publish_revived(host: Host) -> list[Trouble]:
    with suppress(CfsError):  # lost quorum: the next run tries again
        publish_revived(host)
    return []


def _resend(host: Host) -> list[Trouble]:
    with suppress(OSError):  # another check reports a full or read-only disk
        resend(host.settings, host.clock.now())
    return []


def _update_records(host: Host) -> list[Trouble]:
    """Not in the common table, because the doctor changes nothing."""
    with suppress(CfsError):  # lost quorum or a busy lock: the next run continues
        update_records(host)
    return []
