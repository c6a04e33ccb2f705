"""Addresses for links that no other node would reach."""

from __future__ import annotations

import pytest

from quorate.cluster.links.own_links import address_fault
from quorate.corosync.conf_edit import Link


@pytest.mark.parametrize(
    ("addresses", "number", "said"),
    [
        (["10.0.0.2", "10.1.0.2"], 1, None),
        (["127.0.0.1"], 0, "other nodes do not reach a loopback address"),
        (["127.0.1.1"], 0, "/etc/hosts"),
        (["::1"], 0, "loopback"),
        (["fe80::1"], 0, "link-local"),
        (["169.254.0.1"], 0, None),
        (["10.0.0.2", "10.0.0.2"], 0, None),
        (["10.0.0.2", "10.0.0.2"], 1, "'10.0.0.2' is the address of link0 already"),
        (["fd00::1", "fd00:0:0::1"], 1, "link0"),
        (["no-such-host"], 0, "'no-such-host': it does not resolve"),
    ],
)
def test_each_link_needs_an_address_that_others_reach(
    addresses: list[str], number: int, said: str | None
) -> None:
    fault = address_fault(number, {n: Link(address) for n, address in enumerate(addresses)})
    assert fault is None if said is None else said in (fault or "")
