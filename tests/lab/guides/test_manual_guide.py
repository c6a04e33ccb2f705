"""Every procedure of docs/guide, done on real nodes word for word."""

from __future__ import annotations

from collections.abc import Callable

import pytest

from tests.lab.conftest import Laboratories
from tests.lab.guide import PAGES, TOPICS, perform_and_count, place, read_guide

LONG = {"cold-start.md", "doctor.md", "lost-quorum.md"}
"""CI covers their subjects in test_cold_start.py, test_doctor.py and test_missed_changes.py."""


@pytest.mark.parametrize(
    "name", [pytest.param(name, marks=[pytest.mark.long] if name in LONG else []) for name in sorted(TOPICS)]
)
def test_procedure(
    laboratories: Laboratories, name: str, record_property: Callable[[str, object], None]
) -> None:
    guide = read_guide(PAGES / name)
    with place(laboratories, guide) as lab:
        perform_and_count(lab, guide, record_property)
