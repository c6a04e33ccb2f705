"""How the nodes' reports become the cluster's verdict, and its changes become notifications."""

import random
from dataclasses import replace

import pytest

from quorate.cfs.listings import Guest, Member, Members
from quorate.cfs.packed import MAX_VALUE
from quorate.cfs.state import State
from quorate.health.doctor.problems import Kind
from quorate.health.doctor.silence import SILENCE_SECONDS
from quorate.health.doctor.trouble import Trouble
from quorate.health.monitor import reports
from quorate.health.monitor.changes import Holds
from quorate.health.monitor.findings import to_findings
from quorate.health.monitor.reports import Report, read_reports, to_values
from quorate.health.monitor.verdict import Verdict

NOW = 1_800_000_000
NODES = ["n1", "n2", "n3"]


def finding(kind=Kind.DISK_FULL, node="n2", subject="", since=NOW, evidence="seen"):
    return to_findings([Trouble(kind, evidence, ("df",), subject)], node, since, {})[0]


def verdict(offline=(), quorate=True, **changes):
    """VM 100 is on n2 and green. ``changes``: to a node's report; None removes it."""
    members = {name: Member(1, name not in offline) for name in NODES}
    state = State(
        members=Members("n1", 1, members, "c", quorate),
        guests={100: Guest("n2", "qemu")},
        ha={"vm:100": "started"},
    )
    report = Report(time=NOW, online=NODES, states={100: ["ok", "ok"]}, answers={100: [{"state": "ok"}] * 2})
    return Verdict(
        state,
        {name: replace(report, **values) for name in NODES if (values := changes.get(name, {})) is not None},
        NOW,
    )


def keys(subject):
    return [each.key for each in subject.findings()]


def test_cluster_with_current_reports_is_green():
    assert (keys(verdict()), verdict().count([100])["protected"]) == ([], 1)


def test_guest_whose_data_is_all_on_its_node_is_not_protected():
    subject = verdict(n2={"states": {100: ["none", "ok"]}, "local_only": [100]})
    assert subject.count([100]).items() >= {"protected": 0, "local-only": 1, "at-risk": 0}.items()


@pytest.mark.parametrize(
    ("site", "counted"),
    [("error", "at-risk"), ("warning", "at-risk"), ("unknown", "unknown"), ("ok", "protected")],
)
@pytest.mark.parametrize("others", [{}, {"states": {100: ["none", "ok"]}, "local_only": [100]}])
def test_standby_at_another_site_counts(site, counted, others):
    counts = verdict(n2={"site_states": {100: site}, **others}).count([100])
    assert [name for name in ("at-risk", "unknown", "protected") if counts[name]] == [counted]


@pytest.mark.parametrize("report", [None, {"time": NOW - SILENCE_SECONDS - 1}, {"time": NOW + 3600}])
def test_silent_node_is_a_finding_and_its_guests_are_unknown(report):
    subject = verdict(n2=report)
    assert keys(subject) == ["NODE_SILENT node/n2"]
    assert [answer["state"] for answer in subject.answers(100)] == ["unknown", "unknown"]
    assert subject.count([100]).items() >= {"protected": 0, "unknown": 1}.items()


def test_first_reporting_node_answers_for_the_guests_of_a_proxmox_node():
    changes = {"n2": None, "n3": {"states": {100: ["warning", "none"]}}}
    subject = replace(verdict(n1={"states": {100: ["error", "none"]}}, **changes), proxmox={"n2"})
    assert (keys(subject), subject.states(100)) == (["NODE_UNMONITORED node/n2"], ("error", "none"))
    subject = replace(verdict(n1=None, **changes), proxmox={"n2"})
    assert subject.states(100) == ("warning", "none")


def test_guests_of_an_offline_proxmox_node_are_unknown():
    subject = replace(verdict(["n2"], n1={"online": ["n1", "n3"]}), proxmox={"n2"})
    assert (keys(subject), subject.states(100)) == (["NODE_OFFLINE node/n2"], ("unknown", "unknown"))


@pytest.mark.parametrize(("node", "has_guests"), [("n2", True), ("n3", False)])
def test_offline_node_with_guests_leads_to_their_recovery(node, has_guests):
    assert (f"pvecm node recover {node} --dry-run" in str(verdict(offline=[node]).findings())) == has_guests


def test_failover_answer_is_void_as_soon_as_another_node_leaves():
    subject = verdict(offline=["n3"])
    assert (keys(subject), subject.states(100)) == (["NODE_OFFLINE node/n3"], ("unknown", "ok"))


def test_guest_that_has_moved_does_not_keep_the_answers_of_its_former_node():
    assert verdict(n2={"states": {}}).states(100) == ("unknown", "unknown")


def test_node_whose_corosync_is_stopped_still_shows_its_own_findings():
    subject = verdict(NODES, False, n1={"findings": [finding(Kind.COROSYNC_STOPPED, "n1")]})
    assert keys(subject)[:2] == ["COROSYNC_STOPPED node/n1", "NO_QUORUM cluster"]


def test_finding_of_several_nodes_is_listed_once_with_its_earliest_time():
    both = {
        node: {"findings": [finding(Kind.NOTIFY_FAILED, node, "target/a", since, node)]}
        for node, since in (("n1", 9), ("n2", 5))
    }
    (merged,) = verdict(**both).findings()
    assert (merged.since, merged.evidence, merged.commands) == (5, "n1\nn2", ["n1# df", "n2# df"])


class Values(dict):
    def status_get(self, key, _node):
        return self.get(key)


def test_large_report_is_paged_and_a_half_replaced_one_is_not_read(monkeypatch):
    monkeypatch.setattr(reports, "RETRY_SECONDS", 0)
    rng = random.Random(1)
    many = [finding(subject=f"guest/{vmid}", evidence=rng.randbytes(99).hex()) for vmid in range(2000)]
    many.append(finding(evidence="\n".join(rng.randbytes(9999).hex() for _ in range(99))))
    report = Report(time=NOW, online=NODES, findings=many, refreshed=[])
    values = Values(to_values(report))
    assert max(map(len, values.values())) <= MAX_VALUE
    assert read_reports(values, ["n2"]) == {"n2": report}
    values["kv/health-findings-0"] = values["kv/health-findings-1"]
    assert read_reports(values, ["n2"]) == {}


def announcements(timeline):
    """Each character is 30 s: ``x`` the finding holds, ``m`` muted, ``.`` gone, ``?`` its node is silent."""
    holds, announced, result, fault = Holds(), {}, "", finding()
    for index, mark in enumerate(timeline):
        present, muted, unsure = [fault] * (mark in "xm"), [fault.key] * (mark == "m"), ["n2"] * (mark == "?")
        changes = holds.update(present, announced, muted, unsure, 30 * index)
        announced = {fault.key: fault.nodes} if changes.appeared else {} if changes.cleared else announced
        result += "+" if changes.appeared else "-" if changes.cleared else " "
    return result.rstrip()


@pytest.mark.parametrize(
    ("timeline", "expected"),
    [
        ("xxxxxx.......", "  +       -"),
        ("xx.xx.xx.", ""),
        ("xxx...xxx...xxx", "  +"),
        ("xxx???????xxx", "  +"),
        ("mmmmxxx", "      +"),
        ("xxxmmmmmm", "  +"),
        ("xxx.....xxx", "  +    -  +"),
    ],
)
def test_finding_is_announced_once_after_a_hold(timeline, expected):
    assert announcements(timeline) == expected
