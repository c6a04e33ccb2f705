"""Tagged frames between a guest's port and the uplink of a real bridge that is not VLAN-aware."""

import socket
import struct

import pytest

from lab import wait_for
from quorate.base.settings import Settings
from quorate.node.host import Host
from quorate.node.net.bridge_ports import Port, attach, detach, set_rate
from tests.support.links import ip
from tests.support.private_network import private_network

ALL_PROTOCOLS, EXPERIMENTAL = 3, b"\x88\xb5"
CUSTOMER, SERVICE = 0x8100, 0x88A8
TAGS = {
    **{str(vlan): [(CUSTOMER, vlan)] for vlan in (9, 10, 20, 22, 23)},
    "10 with priority": [(CUSTOMER, 0xA000 | 10)],
    "9 as 802.1ad": [(SERVICE, 9)],
    "9 behind native": [(CUSTOMER, 1), (CUSTOMER, 9)],
    "9 behind priority": [(CUSTOMER, 0), (CUSTOMER, 9)],
}


@pytest.fixture
def host(tmp_path):
    host = Host(settings=Settings(root=tmp_path), node="n1")
    with private_network(host.settings.at("/sys")):
        ip("link add vmbr0 up type bridge")
        ip("link add uplink up master vmbr0 type veth peer name switch")
        ip("link add port type veth peer name guest")
        for name in ("switch", "guest"):
            ip(f"link set {name} up")
        yield host


def send(sender, *names):
    for name in names:
        header = b"\xff" * 6 + b"\x02" * 6 + b"".join(struct.pack("!HH", *tag) for tag in TAGS.get(name, ()))
        sender.send(header + EXPERIMENTAL + f"<{name}>".encode().ljust(50))


def delivered(source, target):
    """Return the tagged frames that arrive. They stay in order, so an untagged one marks their end."""
    with (
        socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as sender,
        socket.socket(socket.AF_PACKET, socket.SOCK_RAW) as receiver,
    ):
        sender.bind((source, 0))
        receiver.bind((target, ALL_PROTOCOLS))
        receiver.settimeout(30)
        send(sender, *TAGS, "end")
        names = set()
        while b"<end>" not in (frame := receiver.recv(200)):
            names |= {name for name in TAGS if f"<{name}>".encode() in frame}
        return names


def connect(host, trunks):
    attach(host, Port.of("port", {"bridge": "vmbr0", "trunks": trunks}))
    set_rate(host, "port", 0)
    wait_for(
        lambda: ip("-details link show master vmbr0").count("state forwarding") == 2,
        timeout=30,
        what="the bridge to forward",
    )


@pytest.mark.parametrize(
    ("trunks", "passed"),
    [("1;1", set()), ("1-9", {"9", "9 as 802.1ad"}), ("10;20-22", {"10", "10 with priority", "20", "22"})],
)
def test_port_carries_only_its_trunks_in_both_directions(host, trunks, passed):
    connect(host, trunks)
    assert delivered("guest", "switch") == delivered("switch", "guest") == passed


def test_reconnected_port_loses_its_former_filter(host):
    connect(host, "10")
    connect(host, "20")
    assert delivered("guest", "switch") == {"20"}
    detach(host, "port")
    connect(host, "")
    assert delivered("guest", "switch") == TAGS.keys()
