"""What becomes of a guest when its migration breaks: each failure in each phase, on real nodes.

The guide's table says what must come out. Print it with ``-s``.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import nullcontext
from pathlib import Path

import pytest

from tests.lab.conftest import Laboratories
from tests.lab.migration.support_breaking import FAULTS, PHASES, Case, small_storage
from tests.lab.support_warnings import KILLED_PMXCFS, MEMBERSHIP_CHANGE, SERVICE_RESTART
from tests.lab.vms.support_counting import Counting, moving_guest

pytestmark = [pytest.mark.long, pytest.mark.timeout(1200)]

GUIDE = Path(__file__).resolve().parents[3] / "docs/guide/migration.md"
VMID = 106
START_SECONDS = 120.0
OWN_WARNINGS = "space of storage|qmigrate|TOTEM|quorum|leader|member|migration|stall"
EXPECTED = f"{OWN_WARNINGS}|{MEMBERSHIP_CHANGE}|{KILLED_PMXCFS}|{SERVICE_RESTART}"


@pytest.fixture(scope="module")
def guest(laboratories: Laboratories, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Counting]:
    with moving_guest(laboratories, VMID, tmp_path_factory.mktemp("shared")) as found:
        yield found


@pytest.mark.parametrize("fault", FAULTS)
def test_every_phase(guest: Counting, fault: str, allow_warnings: Callable[[str], None]) -> None:
    allow_warnings(EXPECTED)
    row = f"| {fault} |"
    for phase in PHASES:
        nothing = (phase, fault) == ("Prepare", "target's QEMU killed")  # it does not run yet
        row += f" {'-' if nothing else end_of(guest, phase, fault)} |"
        print(f"\n{row}", flush=True)
    expected = next(line for line in GUIDE.read_text().splitlines() if line.startswith(f"| {fault} |"))
    if fault == "worker killed":  # here the order to move the file dies with it, before /etc/pve hears of it
        expected = expected.replace("source | target", "source | source", 1)
    assert row == expected


def end_of(guest: Counting, phase: str, fault: str) -> str:
    """Where the guest runs, and whether it had to be started again. No number may be lost otherwise."""
    first, second = guest.lab.nodes[:2]
    is_here = (
        first.run(["test", "-e", f"/etc/pve/local/qemu-server/{VMID}.conf"], check=False).returncode == 0
    )
    source, target = (first, second) if is_here else (second, first)
    with small_storage(target) if fault == "target full" else nullcontext():
        found = Case(guest, source, target).run(phase, fault)
        place, _, off = found.partition(", ")
        owner = source if place == "source" else target
        if off:
            owner.run(["qm", "start", str(VMID)], timeout=START_SECONDS)
        guest.wait_until_it_counts()
        guest.take(source, target)
        if guest.restarted() and not off:
            found = f"{place}, restarted"
        if fault == "target full" and owner is target:  # its disk must not stay in the small storage
            words = ["qm", "migrate", str(VMID), source.name, "--online", "--with-local-disks"]
            target.run(words, timeout=START_SECONDS)
            guest.wait_until_it_counts()
            guest.take(target, source)
    guest.check()
    return found
