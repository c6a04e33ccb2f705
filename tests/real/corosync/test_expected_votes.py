"""`pvecm expected` and a real Corosync: which numbers it takes, and what a reload makes of them."""

from __future__ import annotations

import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.base.process.commands import run_command
from quorate.cluster.votes import plan_expected
from quorate.corosync.expected_votes import STATUS, Count, lower_again, lowered, parse_status
from tests.real.corosync.corosync_host import CorosyncHost, config, corosync_host, wait_until

pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(
        os.geteuid() != 0 or not Path("/usr/sbin/corosync").exists(),
        reason="needs root and Debian's package corosync",
    ),
]

PRESENT, CONFIGURED = 2, 5


@pytest.fixture
def two_of_five(tmp_path: Path) -> Iterator[CorosyncHost]:
    """One node with two votes; three others with one each are off."""
    nodes = [(number, f"127.0.0.{number}") for number in range(1, 5)]
    with corosync_host(tmp_path) as host:
        host.write_config(config(nodes).replace("quorum_votes: 1", f"quorum_votes: {PRESENT}", 1))
        host.start()
        yield host


def count() -> Count | None:
    return parse_status(run_command(STATUS, check=False).stdout)


def test_the_plan_takes_what_corosync_takes(two_of_five: CorosyncHost) -> None:
    def body() -> None:
        wait_until(lambda: count() == Count(CONFIGURED, PRESENT, 3))
        for wanted in range(1, CONFIGURED + 1):
            taken = run_command([STATUS[0], "-e", str(wanted)], check=False).status == 0
            assert (plan_expected(wanted, PRESENT, CONFIGURED).refusal is None) == taken, wanted

    two_of_five.run(body)


def test_a_reload_does_not_take_the_quorum_again(two_of_five: CorosyncHost) -> None:
    def body() -> None:
        wait_until(lambda: count() == Count(CONFIGURED, PRESENT, 3))
        run_command([STATUS[0], "-e", str(PRESENT)])
        wait_until(lambda: count() == Count(PRESENT, PRESENT, 2))
        assert lowered() == PRESENT
        path = Path("/etc/corosync/corosync.conf")
        path.write_text(path.read_text().replace("config_version: 1", "config_version: 2"))
        run_command(["corosync-cfgtool", "-R"])
        assert lower_again(PRESENT)
        wait_until(lambda: count() == Count(PRESENT, PRESENT, 2))

    two_of_five.run(body)
