"""Mistakes that people make in corosync.conf, on a running cluster: refused, undone or harmless.

Behind the last one a table shows what became of each, and of the quorum. The guide has the same.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from typing import Final

import pytest

from lab import Lab, wait_for
from lab.handmade import wait_quorate
from quorate.corosync.conf_changes import mark_of
from tests.lab.cluster.support_corosync import CONF, running_version, version_of
from tests.lab.conftest import Laboratories
from tests.lab.support_warnings import COROSYNC_CONF_CHANGE, COROSYNC_CONF_MISTAKE, MEMBERSHIP_CHANGE
from tests.support.conf_mistakes import KEPT, MISTAKES, MOMENT, USED, Mistake

OUTCOME_SECONDS: Final = 60
BACK_SECONDS: Final = 120
IN_CI: Final = {
    "a bracket is missing",
    "an unknown cipher",
    "one node ID twice",
    "`config_version` not raised",
    "a wrong address on an additional link",
}
"""The others are `long`."""
assert {mistake.name for mistake in MISTAKES} >= IN_CI

WATCH: Final = """
import sys, time
from quorate.cfs.client import Cfs
from quorate.cfs.conf_report import KEY, Report
from quorate.base.settings import Settings
from quorate.corosync.conf_changes import mark_of
mark, seconds, was_undone = sys.argv[1], float(sys.argv[2]), False
end = time.monotonic() + seconds
while time.monotonic() < end:
    told = [Report.from_json(value) for value in Cfs(Settings()).status_of_all(KEY).values()]
    reports = [report for report in told if report is not None]
    # One node's rollback can restore the quorum; it then replaces the cluster's file for all
    was_undone |= any(report.undone == mark for report in reports)
    current = mark_of(Cfs(Settings()).read("corosync.conf"))
    is_replaced = was_undone and current != mark
    for outcome, count in (
        ("refused", sum(report.refuses == mark for report in reports)),
        ("undone", sum(each.undone == mark or (is_replaced and each.runs == current) for each in reports)),
        ("harmless", sum(report.confirmed == report.runs == mark for report in reports)),
    ):
        if count >= 2:
            reason = next((report.reason for report in reports if report.refuses == mark), "")
            print(outcome, reason)
            sys.exit()
    time.sleep(0.2)
print("nothing of it")
"""


@pytest.fixture(scope="module")
def cluster(laboratories: Laboratories) -> Iterator[Lab]:
    """With a second network that the cluster does not use yet."""
    with laboratories.cluster(links=2, cluster_links=1) as lab:
        yield lab


@pytest.fixture(scope="module")
def table(request: pytest.FixtureRequest) -> Iterator[list[tuple[str, ...]]]:
    """Rows for people, shown at the end."""
    rows: list[tuple[str, ...]] = []
    yield rows
    reporter = request.config.pluginmanager.get_plugin("terminalreporter")
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    write = reporter.write_line if reporter is not None else print  # a process of pytest-xdist has none
    write("")
    for row in rows:
        write("  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)))


@pytest.mark.parametrize(
    "mistake",
    [
        pytest.param(mistake, id=mistake.name, marks=[] if mistake.name in IN_CI else [pytest.mark.long])
        for mistake in MISTAKES
    ],
)
def test_mistake(
    cluster: Lab, table: list[tuple[str, ...]], mistake: Mistake, allow_warnings: Callable[[str], None]
) -> None:
    allow_warnings(MEMBERSHIP_CHANGE)
    allow_warnings(COROSYNC_CONF_CHANGE)
    allow_warnings(COROSYNC_CONF_MISTAKE)
    n1 = cluster.node("n1")
    before = n1.read_file(CONF)
    lost = losses(cluster)
    text = put(cluster, mistake.edit(before), raised=mistake.raised)
    outcome, reason = outcome_of(cluster, text)
    quorum = KEPT if losses(cluster) == lost else MOMENT
    table.append((mistake.name, outcome, quorum, reason[:80]))
    restore(cluster, before)
    assert (outcome, quorum) == (mistake.outcome, mistake.quorum), reason
    assert losses(cluster) == lost or quorum == MOMENT, "the quorum was lost on the way back"


def outcome_of(lab: Lab, text: str) -> tuple[str, str]:
    """What became of it on most nodes, and the reason if they refuse it."""
    argv = (mark_of(text.encode()), str(OUTCOME_SECONDS))
    said = lab.node("n1").python(WATCH, *argv, timeout=OUTCOME_SECONDS + 30)
    outcome, _, reason = said.strip().partition(" ")
    return outcome, reason


def losses(lab: Lab) -> int:
    return sum(node.journal("pve-cluster").count("node lost quorum") for node in lab.nodes)


def put(lab: Lab, text: str, *, raised: int = 1) -> str:
    """As people do it, with a higher version; returns the text."""
    n1 = lab.node("n1")
    version = version_of(n1.read_file(CONF)) + raised
    text = re.sub(r"config_version: \d+", f"config_version: {version}", text)
    n1.write_file(f"{CONF}.new", text)
    n1.run(["mv", f"{CONF}.new", CONF])
    return text


def restore(lab: Lab, text: str) -> None:
    """The good configuration, in use everywhere."""
    wait_quorate(lab.nodes)
    text = put(lab, text)
    assert outcome_of(lab, text) == (USED, "")
    version = version_of(text)
    for node in lab.nodes:
        wait_for(
            lambda node=node: running_version(node) == version,  # type: ignore[misc]
            timeout=BACK_SECONDS,
            what=f"corosync on {node.name} with version {version}",
            seen=lambda node=node: node.journal(None, "-n", "30"),  # type: ignore[misc]
        )
