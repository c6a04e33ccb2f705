"""Guests' ports on a kernel with VLANs and policers. Network namespaces stand in for guests and the LAN."""

from __future__ import annotations

import time

import pytest

from quorate.guests.core.config.nic_vlans import NATIVE_ONLY

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

PYTHON = "/opt/quorate/.venv/bin/python"
ATTACH = """
import sys
from quorate.node.net.bridge_ports import Port, attach, set_rate
from quorate.node.host import Host
port = Port.of(sys.argv[1], dict(word.split("=") for word in sys.argv[2:]))
attach(Host(), port)
set_rate(Host(), port.name, port.rate)
"""
TRANSFER = """
import socket, subprocess, sys
sink = socket.create_server((sys.argv[1], 0))
send = f"import socket; socket.create_connection({sink.getsockname()}).sendall(bytes({sys.argv[3]}))"
with subprocess.Popen(["ip", "netns", "exec", sys.argv[2], sys.executable, "-c", send]):
    print(len(sink.accept()[0].makefile("rb").read()))
"""
VLANS = (10, 20)


@pytest.fixture(scope="module")
def machine(laboratories):
    with laboratories.lab(kernel="uml", daemons=False, nodes=1) as lab:
        yield lab.nodes[0]


@pytest.fixture
def node(machine):
    """Host 1 of 10.99.V.0/24 is in the LAN, host 2 is the guest; V is the VLAN, or 1 if untagged."""
    sh(machine, "ip netns add lan; ip netns add guest; ip link add vmbr0 up type bridge")
    sh(machine, "ip link add uplink up master vmbr0 type veth peer name eth0 netns lan")
    sh(machine, "ip link add veth100i0 type veth peer name eth0 netns guest")
    for name, host in (("lan", 1), ("guest", 2)):
        sh(machine, f"ip -n {name} link set eth0 up; ip -n {name} address add 10.99.1.{host}/24 dev eth0")
    for vlan in VLANS:
        add_vlan(machine, "lan", vlan, 1)
    yield machine
    sh(machine, "for d in uplink veth100i0 vmbr0 vmbr0v10 vmbr0v20 other; do ip link del $d || :; done")
    sh(machine, "ip netns del lan; ip netns del guest")


def sh(node, script):
    return node.run(["sh", "-ec", script]).stdout


def add_vlan(node, namespace, vlan, host):
    sh(node, f"ip -n {namespace} link add link eth0 name v{vlan} up type vlan id {vlan}")
    sh(node, f"ip -n {namespace} address add 10.99.{vlan}.{host}/24 dev v{vlan}")


def attach(node, *options, check=True):
    return node.run([PYTHON, "-c", ATTACH, "veth100i0", "bridge=vmbr0", *options], check=check)


def make_vlan_aware(node):
    sh(node, "ip link set vmbr0 type bridge vlan_filtering 1; bridge vlan add dev uplink vid 2-4094")


def reached(node):
    ping = ["ip", "netns", "exec", "guest", "ping", "-c1", "-w5"]
    return [v for v in (1, *VLANS) if node.run([*ping, f"10.99.{v}.1"], check=False).returncode == 0]


def test_a_port_without_a_tag_carries_all_vlans_unless_it_names_trunks(node):
    make_vlan_aware(node)
    for vlan in VLANS:
        add_vlan(node, "guest", vlan, 2)
    attach(node)
    assert reached(node) == [1, 10, 20]
    attach(node, NATIVE_ONLY)
    assert reached(node) == [1]
    attach(node, "trunks=5;15-25")
    assert reached(node) == [1, 20]
    attach(node, "tag=30")
    assert reached(node) == []


@pytest.mark.parametrize("is_aware", [True, False])
def test_a_tag_selects_one_vlan(node, is_aware):
    if is_aware:
        make_vlan_aware(node)
    for vlan in VLANS:
        sh(node, f"ip -n guest address add 10.99.{vlan}.2/24 dev eth0")
    sh(node, "ip netns exec lan sysctl -w net.ipv4.conf.all.arp_ignore=1")
    for options, expected in ((["tag=10"], [10]), (["tag=20"], [20]), (["tag=10"], [10]), ([], [1])):
        attach(node, *options)
        assert reached(node) == expected


def test_a_vlan_that_the_node_uses_is_left_alone(node):
    sh(node, "ip link add link uplink name mgmt up type vlan id 10; ip address add 10.99.10.3/24 dev mgmt")
    assert "the node has an address on 'mgmt'" in attach(node, "tag=10", check=False).stderr
    sh(node, "ping -c1 -w20 10.99.10.1; ip link add other type bridge; ip link set mgmt master other")
    assert "already connected to 'other'" in attach(node, "tag=10", check=False).stderr


@pytest.mark.parametrize(("receiver", "host", "sender"), [("lan", 1, "guest"), ("guest", 2, "lan")])
def test_a_rate_limits_each_direction(node, receiver, host, sender):
    size = 7 << 20
    attach(node, "rate=0.25")
    argv = ["ip", "netns", "exec", receiver, PYTHON, "-c", TRANSFER, f"10.99.1.{host}", sender, str(size)]
    start = time.monotonic()
    assert int(node.run(argv, timeout=600).stdout) == size
    assert time.monotonic() - start > 20  # 6 MiB beyond the first burst take 24 s
    print(f"{size / (time.monotonic() - start) / (1 << 20):.2f} MiB/s")
    attach(node)
    assert "tbf" not in sh(node, "tc qdisc show dev veth100i0")
    assert "police" not in sh(node, "tc filter show dev veth100i0 ingress")
