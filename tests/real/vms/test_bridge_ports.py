"""A VM's taps on a real bridge, in a network namespace of the test's own."""

from __future__ import annotations

from pathlib import Path

import pytest

from quorate.guests.qemu.run import taps
from quorate.node.net.bridge_ports import BridgeError, Port, attach, detach
from quorate.schema import ApiError
from tests.real.vms.support_vm import VMID, api as api, vm as vm
from tests.support.links import ip, link
from tests.support.private_network import private_network

TAP = f"tap{VMID}i0"


@pytest.fixture
def node(vm):
    """The bridge 'jumbo' takes its MTU and its MAC address from its only port."""
    with private_network(vm.host.settings.at("/sys")):
        ip("link add jumbo up type bridge")
        ip("link add uplink up mtu 9000 address fa:ff:ff:ff:ff:ff master jumbo type veth peer name far")
        yield vm
        vm.kill()


def test_starting_a_vm_keeps_the_mtu_and_address_of_its_bridge(node):
    node.call("PUT", "config", net0="virtio,bridge=jumbo,mtu=9000")
    node.call("POST", "status/start")
    bridge, tap = link("jumbo"), link(TAP)
    assert (bridge["mtu"], bridge["address"]) == (9000, "fa:ff:ff:ff:ff:ff")
    assert (tap["mtu"], tap["master"], tap["addr_info"]) == (9000, "jumbo", [])
    assert "UP" in tap["flags"]


def test_a_port_moves_to_another_bridge_and_can_be_detached(node):
    ip("link add plain up type bridge")
    ip(f"tuntap add {TAP} mode tap")
    attach(node.host, Port(TAP, "jumbo"))
    attach(node.host, Port(TAP, "plain"))
    assert (link(TAP)["master"], link(TAP)["mtu"], link("jumbo")["mtu"]) == ("plain", 1500, 9000)
    detach(node.host, TAP)
    assert "master" not in link(TAP)
    detach(node.host, "missing")


@pytest.mark.parametrize(
    ("card", "message"),
    [
        ("virtio,bridge=absent", "bridge 'absent' does not exist"),
        ("virtio,bridge=uplink", "bridge 'uplink' does not exist"),
        ("virtio,bridge=a-long-name,tag=4000", "limited to 15 characters"),
    ],
)
def test_a_card_that_cannot_be_connected_prevents_the_start(node, card, message):
    ip("link add a-long-name type bridge")
    node.call("PUT", "config", net0=card)
    with pytest.raises(ApiError, match=message):
        node.call("POST", "status/start")
    assert node.pid is None


def test_a_bridge_that_vanishes_during_the_start_stops_the_vm(node, monkeypatch):
    def attach_late(host, port):
        assert Path(f"/proc/{node.pid}").exists()
        ip("link del jumbo")
        attach(host, port)

    monkeypatch.setattr(taps, "attach", attach_late)
    node.call("PUT", "config", net0="virtio,bridge=jumbo")
    with pytest.raises(ApiError, match="'net0': bridge 'jumbo' does not exist"):
        node.call("POST", "status/start")
    assert node.pid is None


@pytest.mark.parametrize(
    "options", [{"tag": "0"}, {"tag": "4095"}, {"trunks": "9-3"}, {"trunks": "a"}, {"rate": "nan"}]
)
def test_bad_values_in_a_config_file_are_named(options):
    with pytest.raises(BridgeError, match=next(iter(options.values()))):
        Port.of(TAP, {"bridge": "vmbr0", **options})
