"""The IP sets ``+sdn/NAME``, and the rules of a VNet, in the simulator."""

import json

import pytest

from tests.unit.api.firewall_world import CLUSTER, CLUSTER_FW, VM, api as api, node as node, refusal

VNET = "/cluster/sdn/vnets/lan/firewall"
RANGE = ["start-address=10.5.0.100,end-address=10.5.0.109"]
SUBNET = {"type": "subnet", "vnet": "lan", "gateway": "10.5.0.1", "dhcp-range": RANGE}
RUNNING = {
    "version": 1,
    "zones": {"ids": {"zz": {"type": "simple", "ipam": "pve"}}},
    "vnets": {"ids": {"lan": {"type": "vnet", "zone": "zz"}}},
    "subnets": {"ids": {"zz-10.5.0.0-24": SUBNET}},
}
IPAM = {"zones": {"zz": {"subnets": {"10.5.0.0/24": {"ips": {"10.5.0.100": {"vmid": "200"}}}}}}}


@pytest.fixture(autouse=True)
def _network(node):
    node.write(".members", json.dumps({"nodename": "n1", "version": 0}))
    node.write("sdn/.running-config", json.dumps(RUNNING))
    node.write("sdn/pve-ipam-state.json", json.dumps(IPAM))
    node.write(CLUSTER_FW, "[OPTIONS]\nenable: 1\n[group web]\nFORWARD ACCEPT -p tcp -dport 80\n")
    node.write("nodes/n1/qemu-server/100.conf", "net0: virtio=BC:24:11:00:00:01,bridge=lan,firewall=1\n")
    node.write("nodes/n1/lxc/200.conf", "net0: name=eth0,hwaddr=BC:24:11:00:00:02,bridge=lan\n")


@pytest.mark.parametrize(
    ("name", "members"),
    [
        ("lan-all", [1, 2, 100, 101]),
        ("lan-gateway", [1]),
        ("lan-no-gateway", [2, 100, 101]),
        ("lan-dhcp", [100, 101]),
        ("guest-ipam-200", [100]),
        ("guest-ipam-999", []),
    ],
)
def test_rule_matches_the_addresses_of_its_sdn_set(api, node, name, members):
    api(
        "POST", f"{CLUSTER}/rules", type="in", action="ACCEPT", source=f"+sdn/{name}", proto="tcp", dport="81"
    )
    verdicts = {last: node.verdict(source=f"10.5.0.{last}", dport=81) for last in (1, 2, 100, 101)}
    assert [last for last, verdict in verdicts.items() if verdict == "ACCEPT"] == members
    assert node.verdict(source="10.6.0.1", dport=81) == "DROP"


def test_unknown_set_is_refused_and_hidden_ones_are_not_offered(api):
    rule = {"type": "in", "action": "DROP", "source": "+sdn/none-all"}
    assert "no such ipset" in refusal(api, "POST", f"{VM}/rules", **rule)
    assert "+lan-all" in [row["ref"] for row in api("GET", f"{VM}/refs")]
    assert api("GET", f"{VM}/refs", "bob@pve") == []


def test_vnet_rules_filter_all_its_guests_before_their_own_rules(api, node):
    def open_ports(sender, receiver):
        return [port for port in (22, 80, 443) if node.verdict(sender, receiver, dport=port) == "ACCEPT"]

    assert [row["name"] for row in api("GET", VNET)] == ["options", "rules"]
    api("POST", f"{VNET}/rules", type="group", action="web")
    api("POST", f"{VNET}/rules", type="forward", action="DROP", proto="tcp", dport="22")
    api("PUT", f"{VNET}/rules/0", action="ACCEPT")
    assert open_ports("outside", "ct200") == [22, 80, 443]
    api("PUT", f"{VNET}/options", enable=1, policy_forward="DROP")
    assert api("GET", f"{VNET}/options")["policy_forward"] == "DROP"
    assert open_ports("outside", "ct200") == open_ports("ct200", "outside") == [22, 80]
    node.write("firewall/100.fw", "[OPTIONS]\nenable: 1\n[RULES]\nIN ACCEPT -p tcp -dport 80,443\n")
    assert open_ports("ct200", "vm100") == [80]
    assert api("GET", f"{VNET}/rules/1")["action"] == "web"
    api("DELETE", f"{VNET}/rules/1")
    assert len(api("GET", f"{VNET}/rules")) == 1
    assert open_ports("ct200", "vm100") == []
    assert "invalid rule type" in refusal(api, "POST", f"{VNET}/rules", type="in", action="DROP")


def test_faulty_blocking_line_of_a_vnet_opens_nothing(node):
    node.write("sdn/firewall/lan.fw", "[OPTIONS]\nenable: 1\n[RULES]\nFORWARD DROP -p tcp -source +none\n")
    assert node.verdict("outside", "ct200", dport=80) == "DROP"
