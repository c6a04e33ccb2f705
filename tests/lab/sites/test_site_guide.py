"""Runs the guides to a second site and to a migration between clusters."""

from __future__ import annotations

import pytest

from lab.cluster import wait_writable
from tests.lab.guide import PAGES, perform, read_guide

pytestmark = pytest.mark.long


@pytest.mark.parametrize("page", ["second-site.md", "remote-migration.md"])
def test_guide(new_lab, tmp_path, allow_warnings, page):
    lab = new_lab(nodes=2)
    for node in lab.nodes:
        wait_writable(node)
        node.mount(tmp_path, "/media/stick")
    list(perform(lab, read_guide(PAGES / page)))
