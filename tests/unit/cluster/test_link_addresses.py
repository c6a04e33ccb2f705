"""An admin who joins a cluster of several links, and the addresses that belong to them."""

from __future__ import annotations

from ipaddress import ip_interface
from typing import Any

import pytest

from quorate.cluster.links.link_addresses import are_mixed_up, options

MEMBERS = {0: "10.0.0.1", 1: "10.1.0.1"}
HERE = [ip_interface(text) for text in ("127.0.0.1/8", "10.1.0.2/24", "10.0.0.2/24", "fe80::2/64")]


@pytest.mark.parametrize(
    ("members", "own", "here", "expected"),
    [
        (MEMBERS, {0: "10.0.0.2"}, HERE, "--link0 10.0.0.2 --link1 10.1.0.2"),
        (MEMBERS, {1: "10.1.0.2"}, HERE, "--link0 10.0.0.2 --link1 10.1.0.2"),
        (MEMBERS, {0: "10.0.0.2"}, [ip_interface("10.0.0.2/24")], "--link0 10.0.0.2 --link1 ADDRESS"),
        ({0: "10.0.0.1"}, {0: "10.0.0.3"}, [*HERE, ip_interface("10.0.0.3/24")], "--link0 10.0.0.3"),
    ],
)
def test_the_options_of_a_join(
    members: dict[int, str], own: dict[int, str], here: list[Any], expected: str
) -> None:
    assert options(members, own, here) == expected


@pytest.mark.parametrize(
    ("own", "here", "expected"),
    [
        ({0: "10.1.0.2", 1: "10.0.0.2"}, HERE, True),
        ({0: "10.0.0.2", 1: "10.1.0.2"}, HERE, False),
        ({0: "10.2.0.2", 1: "10.3.0.2"}, [ip_interface("10.2.0.2/24"), ip_interface("10.3.0.2/24")], False),
        ({0: "10.0.0.2", 1: "10.0.0.3"}, [ip_interface("10.0.0.2/8"), ip_interface("10.0.0.3/8")], False),
    ],
)
def test_addresses_in_another_order(own: dict[int, str], here: list[Any], expected: bool) -> None:
    assert are_mixed_up(MEMBERS, own, here) is expected
