"""A blocking rule matches what its author meant, or the status says that it cannot."""

import pytest

from quorate.config.fw.model import CLUSTER_FILE
from quorate.firewall import environment, report
from quorate.firewall.compiler.guest_port import GuestPort
from tests.support.firewall_node import ENABLED, SETUP, FirewallNode


@pytest.fixture
def node(tmp_path, monkeypatch):
    node = FirewallNode(tmp_path)
    devices = node.settings.at("/sys/class/net")
    for name in ("vmbr0", "eth0/brport"):
        (devices / name).mkdir(parents=True)
    (devices / "eth0/master").symlink_to("../vmbr0")
    monkeypatch.setattr(environment, "alternative_names", lambda: {"vmbr0": ["uplink"]})
    monkeypatch.setattr(
        report, "running_ports", lambda _: [GuestPort.parse("tap100i0", SETUP["vm"]["100"]["net0"])]
    )
    monkeypatch.setattr(report, "blocked_members", lambda *_: [])
    return node


def findings(node):
    return [finding.message for finding in report.status(node.host).plan.findings]


@pytest.mark.parametrize("condition", ["-p ip", "-p 0", "-i uplink", "-i vmbr0"])
def test_blocking_rule_matches(node, condition):
    node.write(CLUSTER_FILE, f"{ENABLED}[RULES]\nIN DROP {condition}\nIN ACCEPT\n")
    assert (node.verdict(dport=80), findings(node)) == ("DROP", [])


@pytest.mark.parametrize(
    ("path", "lines", "message"),
    [
        (CLUSTER_FILE, "[RULES]\nIN DROP -i wan1", "has no interface 'wan1'"),
        ("nodes/n1/host.fw", "[RULES]\nIN DROP -i eth0", "is a port of 'vmbr0'"),
        ("firewall/100.fw", "[RULES]\nIN DROP -i net7\nIN DROP -i net0", "has no NIC 'net7'"),
        ("firewall/100.fw", "[IPSET ipfilter-eth0]\n10.0.0.1", "has no NIC 'eth0'"),
    ],
)
def test_rule_that_cannot_match_is_reported(node, path, lines, message):
    node.write(CLUSTER_FILE, ENABLED)
    node.write(path, f"{ENABLED}{lines}\n")
    (finding,) = findings(node)
    assert message in finding


def test_blacklist_applies_to_routed_packets(node):
    node.write(CLUSTER_FILE, f"{ENABLED}[IPSET blacklist]\n203.0.113.66\n")
    verdicts = [node.verdict("vmbr0/eth0", "vmbr1/eth1", source=f"203.0.113.{n}", dport=22) for n in (66, 5)]
    assert verdicts == ["DROP", "ACCEPT"]
