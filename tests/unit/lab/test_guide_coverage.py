"""Every procedure of docs/guide is run by a lab test."""

import re

from tests.lab.guide import PAGES, TOPICS, Command, read_guides

PROCEDURES = read_guides()


def test_every_page_that_needs_its_own_nodes_is_run():
    sources = (path.read_text() for path in (PAGES.parents[1] / "tests/lab").rglob("test_*.py"))
    named = {
        name for text in sources if "read_guide(" in text for name in re.findall(r'"([\w-]+\.md)"', text)
    }
    pages = {guide.name for guide in PROCEDURES if "nodes" in guide.setting}
    assert pages >= TOPICS
    assert pages - TOPICS - named == set()


def test_procedures_have_commands_and_expected_output():
    for guide in PROCEDURES:
        commands = [step for step in guide.steps if isinstance(step, Command)]
        assert len(commands) >= 3, guide.name
        assert any(command.expected for command in commands), guide.name


def test_marked_sections_of_the_manual_lead_to_procedures():
    lines = (PAGES / "proxmox-ve-manual.md").read_text().splitlines()
    marked = {match[1] for line in lines if (match := re.search(r"▸ \[[^]]+\]\(([\w-]+\.md)", line))}
    assert marked == TOPICS - {"backup.md", "doctor.md", "health.md", "notifications.md"}
