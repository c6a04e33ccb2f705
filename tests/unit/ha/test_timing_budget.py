"""The timing budget for a failed node."""

import re

import pytest

from quorate.config.availability import timing_budget as timing
from quorate.config.availability.timing_budget import Stall, check_stall, exchange_bytes, stall_of_text
from quorate.ha.engine.timing import RENEW_INTERVAL, stall_margin
from quorate.ha.watchdog.protocol import CLIENT_TIMEOUT
from quorate.pmxcfs.base import wire
from tests.simulation.corosync_conf_world import conf


def text(nodes, more=""):
    return conf(1, {f"n{number}": {0: f"10.0.0.{number}"} for number in range(1, nodes + 1)}, more=more)


def test_budget_has_the_constants_of_ha_and_pmxcfs():
    assert (stall_margin(RENEW_INTERVAL), CLIENT_TIMEOUT) == (timing.STALL_MARGIN, timing.WATCHDOG_SECONDS)
    assert timing.INDEX_BYTES_PER_FILE == wire.INDEX_ENTRY_SIZE


@pytest.mark.parametrize(
    ("nodes", "more", "files", "fits"),
    [
        (3, "", 100, True),
        (3, "  token: 40000\n", 100, False),
        (30, "", 1000, True),
        (37, "", 1000, False),
        (64, "  token_coefficient: 125\n", 12_000, True),
        (64, "  token_coefficient: 125\n", 20_000, False),
    ],
)
def test_advice_names_a_token_that_fits(nodes, more, files, fits):
    problem = check_stall(stall_of_text(text(nodes, more), files))
    assert (problem is None) == fits
    if problem is not None:
        settings = "".join(f"  {each}\n" for each in re.findall(r"'(token\w*: \d+)'", problem))
        assert check_stall(stall_of_text(text(nodes, settings), files)) is None


def test_exchange_alone_can_exceed_the_budget():
    assert exchange_bytes(64, 30_000) == 4_838_400_000
    assert "No token timeout fits" in check_stall(stall_of_text(text(64), 30_000))
    assert stall_of_text(b"totem {") == Stall(0)
