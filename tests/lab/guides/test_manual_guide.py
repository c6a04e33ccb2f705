"""Every procedure of docs/guide, done on real nodes word for word."""

from __future__ import annotations

import re
from collections.abc import Callable

import pytest

from tests.lab.conftest import Laboratories
from tests.lab.guide import PAGES, Command, perform_and_count, place, read_guides

PROCEDURES = read_guides()
TOPICS = {
    "backup.md",
    "cluster-network.md",
    "change-the-network.md",
    "cold-start.md",
    "create-and-join.md",
    "datacenter-options.md",
    "doctor.md",
    "edit-corosync-conf.md",
    "external-vote.md",
    "health.md",
    "lost-quorum.md",
    "notifications.md",
    "remove-a-node.md",
    "separate-a-node.md",
}
LONG = {"cold-start.md", "doctor.md", "lost-quorum.md"}
"""CI covers their subjects in test_cold_start.py, test_doctor.py and test_missed_changes.py."""
RUN_ELSEWHERE = {
    "ceph.md",
    "certificates.md",
    "directories.md",
    "firewall.md",
    "from-proxmox-ve.md",
    "lvm.md",
    "multipath.md",
    "replication.md",
    "replication-any-storage.md",
    "replication-containers.md",
    "watchdog.md",
}
"""Pages that their subsystem's test runs, in a lab that it needs anyway."""


def test_all_procedures_are_there_and_have_commands() -> None:
    assert {guide.name for guide in PROCEDURES if "nodes" in guide.setting} == TOPICS | RUN_ELSEWHERE
    for guide in PROCEDURES:
        commands = [step for step in guide.steps if isinstance(step, Command)]
        assert len(commands) >= 3, guide.name
        assert any(command.expected for command in commands), guide.name


def test_sections_of_the_manual_lead_to_procedures() -> None:
    """Those that are marked as such."""
    lines = (PAGES / "proxmox-ve-manual.md").read_text().splitlines()
    marked = {match[1] for line in lines if (match := re.search(r"▸ \[[^]]+\]\(([\w-]+\.md)", line))}
    assert marked == TOPICS - {"backup.md", "doctor.md", "health.md", "notifications.md"}


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.long] if name in LONG else []) for name in sorted(TOPICS)]
)
def test_procedure(
    laboratories: Laboratories, name: str, record_property: Callable[[str, object], None]
) -> None:
    guide = next(guide for guide in PROCEDURES if guide.name == name)
    with place(laboratories, guide) as lab:
        perform_and_count(lab, guide, record_property)
