"""Combines the nodes' reports into the cluster's findings and each guest's state. Silence is never OK."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence, Set
from functools import cached_property
from typing import Any, Final

from quorate.base.dataclass import dataclass
from quorate.base.settings import Settings
from quorate.cfs.client import Cfs
from quorate.cfs.peers import proxmox_nodes
from quorate.cfs.state import State, cluster_state_of
from quorate.config.availability.ha import resource_id
from quorate.health.doctor.advice import recovery_advice
from quorate.health.doctor.problems import Kind
from quorate.health.doctor.silence import SILENCE_SECONDS, silent_node
from quorate.health.doctor.trouble import CLUSTER, Trouble
from quorate.health.monitor.findings import Finding, merge, to_findings
from quorate.health.monitor.reports import Report, read_reports

COUNTS: Final = ("total", "protected", "at-risk", "unknown", "without-ha", "without-backup", "local-only")
_ORDER: Final = {kind.name: index for index, kind in enumerate(Kind)}


@dataclass(frozen=True)
class Verdict:
    """The view of one node at one time. No I/O."""

    state: State
    reports: Mapping[str, Report]
    now: int
    proxmox: Set[str] = frozenset()
    """The nodes that run Proxmox VE, and never report."""

    @cached_property
    def online(self) -> list[str]:
        own = self.state.members.nodename  # it counts as offline while Corosync is stopped
        return sorted(node for node, online in self.state.nodes().items() if online or node == own)

    @cached_property
    def current(self) -> dict[str, Report]:
        """The reports that still count."""
        recent = {node for node, each in self.reports.items() if abs(self.now - each.time) <= SILENCE_SECONDS}
        return {node: self.reports[node] for node in self.monitored if node in recent}

    @property
    def monitored(self) -> list[str]:
        """The nodes that should report."""
        return [node for node in self.online if node not in self.proxmox]

    def assessor(self, node: str) -> str:
        """Return the node that assesses the guests of ``node``."""
        return min(self.current, default=node) if node in self.proxmox and node in self.online else node

    @property
    def is_quorate(self) -> bool:
        return self.state.members.quorate or not self.state.members.nodes

    def refreshed(self, request: str) -> set[str]:
        """Return the nodes that have run all checks since a refresh request."""
        return {node for node, report in self.reports.items() if request in report.refreshed}

    def findings(self) -> list[Finding]:
        """Return all findings, the most urgent first."""
        reported = (finding for report in self.current.values() for finding in report.findings)
        return sorted(
            merge([*self._membership_findings(), *reported]),
            key=lambda each: (
                each.severity != "error",
                _ORDER.get(each.code, -1),
                len(each.subject),
                each.subject,
            ),
        )

    def states(self, vmid: int) -> Sequence[str]:
        """Return the states of a guest's two answers."""
        guest = self.state.guests[vmid]
        report = self.current.get(self.assessor(guest.node))
        if report is None or vmid not in report.states:
            return "unknown" if resource_id(guest.kind, vmid) in self.state.ha else "none", "unknown"
        failover, backup = report.states[vmid]
        return "unknown" if failover != "none" and report.online != self.online else failover, backup

    def answers(self, vmid: int) -> list[Mapping[str, Any]]:
        """Return a guest's two answers. The reports must have been read with them."""
        node = self.state.guests[vmid].node
        report = self.current.get(self.assessor(node))
        published = report.answers.get(vmid) if report else None
        cause = "is offline" if node not in self.online else "has no current assessment"
        texts = {"unknown": f"unknown, because its node {node} {cause}", "none": "it stays down (no HA)"}
        return [
            published[index]
            if published and published[index]["state"] == state
            else {"state": state, "text": texts[state]}
            for index, state in enumerate(self.states(vmid))
        ]

    def count(self, vmids: Iterable[int]) -> dict[str, int]:
        """Return the `COUNTS` of these guests, without templates and standbys."""
        counts = dict.fromkeys(COUNTS, 0)
        local = {vmid for report in self.current.values() for vmid in report.local_only}
        triples = Counter(
            ((*self.states(vmid), self._site_state(vmid)), vmid in local)
            for vmid in vmids
            if not (self.state.is_template(vmid) or self.state.is_standby(vmid))
        )
        for (states, is_local), number in triples.items():
            failover, backup, site = states
            is_at_risk = "error" in states or "warning" in states
            is_unknown = not is_at_risk and "unknown" in states
            survives_node = site == "ok" or not is_local
            is_protected = "ok" in states and survives_node and not (is_at_risk or is_unknown)
            applies = (
                True,
                is_protected,
                is_at_risk,
                is_unknown,
                failover == "none",
                backup == "none",
                is_local,
            )
            for name, holds in zip(COUNTS, applies, strict=True):
                counts[name] += number * holds
        return counts

    def _site_state(self, vmid: int) -> str:
        """Without a report, the other answers already make the guest count as unknown."""
        report = self.current.get(self.state.guests[vmid].node)
        return report.site_states.get(vmid, "none") if report else "none"

    def _membership_findings(self) -> Iterator[Finding]:
        offline = sorted(self.state.nodes().keys() - self.online)
        if not self.is_quorate:
            evidence = f"{self.state.members.nodename} has no quorum; offline: {', '.join(offline) or 'none'}"
            yield self._finding(Trouble(Kind.NO_QUORUM, evidence, ("pvecm doctor",), CLUSTER), offline)
        for node in offline:
            evidence, advice = f"{node} is offline", ["pvecm doctor"]
            if count := sum(guest.node == node for guest in self.state.guests.values()):
                evidence += f", with {count} guest(s)"
                advice.append(recovery_advice(node))
            yield self._finding(Trouble(Kind.NODE_OFFLINE, evidence, tuple(advice), f"node/{node}"), [node])
        for node in sorted(self.proxmox & {*self.online}):
            evidence = f"{node} runs Proxmox VE: keep monitoring it as before"
            commands = (f"{node}# pvesr status", f"{node}# pvenode task list --errors")
            yield self._finding(Trouble(Kind.NODE_UNMONITORED, evidence, commands, f"node/{node}"), [node])
        for node in sorted({*self.monitored} - self.current.keys()):
            evidence = f"{node} has sent no report; the first one follows half a minute after a boot"
            if node in self.reports:
                age = self.now - self.reports[node].time
                evidence = f"the last report of {node} is {age} s old, or the clocks differ"
            yield self._finding(silent_node(node, evidence), [node])

    def _finding(self, trouble: Trouble, nodes: Iterable[str]) -> Finding:
        """Date a problem by the last report of ``nodes``."""
        last = max((self.reports[node].time for node in nodes if node in self.reports), default=self.now)
        return to_findings([trouble], self.state.members.nodename, min(last, self.now), {})[0]._replace(
            nodes=[]
        )


def read_verdict(settings: Settings, *, with_answers: bool = False) -> Verdict:
    """Read the reports from the local pmxcfs. Needs no privileges. Raises CfsError."""
    cfs, state = Cfs(settings), cluster_state_of(settings).state(with_usage=with_answers)
    reports = read_reports(cfs, state.nodes(), with_answers=with_answers)
    return Verdict(state, reports, int(cfs.clock.now()), proxmox_nodes(cfs))
