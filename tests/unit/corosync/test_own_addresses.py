"""A corosync.conf must give this node at least one address that it has."""

from __future__ import annotations

import pytest

from quorate.corosync.own_addresses import address_refusal, is_local


def conf(*addresses: str) -> bytes:
    links = "".join(f"    ring{number}_addr: {address}\n" for number, address in enumerate(addresses))
    node = f"  node {{\n    name: n1\n    nodeid: 1\n{links}  }}\n"
    return f"nodelist {{\n{node}}}\ntotem {{\n  config_version: 1\n}}\n".encode()


def test_file_without_a_local_address_is_refused() -> None:
    assert address_refusal(conf("203.0.113.1", "203.0.113.2"), conf("127.0.0.1"), "n1") == (
        "node 'n1' has none of the addresses that the file gives it (203.0.113.1, 203.0.113.2)"
    )


@pytest.mark.parametrize(
    ("new", "node"),
    [
        pytest.param(conf("203.0.113.1", "127.0.0.1"), "n1", id="one of two is local"),
        pytest.param(conf("localhost"), "n1", id="host name"),
        pytest.param(conf("203.0.113.9"), "n1", id="unchanged, network not up yet"),
        pytest.param(conf("203.0.113.1"), "n2", id="node is being renamed"),
        pytest.param(b"nodelist {", "n1", id="left to corosync's parser"),
    ],
)
def test_other_files_pass(new: bytes, node: str) -> None:
    assert address_refusal(new, conf("203.0.113.9"), node) is None


def test_malformed_host_name_is_not_local() -> None:
    assert not is_local("a..b")
