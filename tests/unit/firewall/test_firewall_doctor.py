"""What `pvecm doctor` says about the firewall."""

import pytest

from quorate.doctor.firewall import check_firewall
from quorate.doctor.troubles import Kind
from tests.support.firewall_node import ENABLED, FirewallNode


@pytest.fixture
def node(tmp_path):
    return FirewallNode(tmp_path)


def test_disabled_firewall_is_no_trouble_even_with_a_bad_line(node):
    assert check_firewall(node.host) == []
    node.write("firewall/cluster.fw", "[RULES]\nIN DROP -sorce 10.0.0.1\n")
    assert check_firewall(node.host) == []


def test_bad_line_and_stopped_daemon_are_named(node):
    node.write("firewall/cluster.fw", f"{ENABLED}[RULES]\nIN DROP -sorce 10.0.0.1\n")
    faulty, not_loaded = check_firewall(node.host)
    assert faulty.kind is Kind.FIREWALL_FAULTY
    assert "cluster.fw" in faulty.evidence
    assert "-sorce" in faulty.evidence
    assert (not_loaded.kind, not_loaded.commands) == (Kind.FIREWALL_NOT_LOADED, ("pve-firewall start",))
