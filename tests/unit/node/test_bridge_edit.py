"""An interface becomes a bridge's port, in files as installers and hosting providers write them."""

import pytest

from quorate.node.net.interfaces import parse_interfaces
from quorate.node.netchange.affected import affected, in_order
from quorate.node.netchange.bridge_edit import with_bridge

MAC = "02:00:00:00:00:07"
BRIDGE = f"\tbridge-ports eno1\n\tbridge-stp off\n\tbridge-fd 0\n\thwaddress {MAC}\n"
INSTALLER = """source /etc/network/interfaces.d/*

# The primary network interface
allow-hotplug eno1
iface eno1 inet dhcp
# This is an autoconfigured IPv6 interface
iface eno1 inet6 auto
"""
PROVIDER = """auto eno1 eno1:1 eno10
iface eno1 inet static
  address 192.0.2.10
  netmask 255.255.255.224
  gateway 192.0.2.1
  mtu 9000
  dns-nameservers 192.0.2.53
  up route add -net 192.0.2.0 netmask 255.255.255.224 gw 192.0.2.1 dev eno1
  post-up ip route add 10.0.0.0/8 dev eno10
  pre-up ethtool -K eno1 tso off

iface eno1 inet6 static
  address 2001:db8::2/64
  gateway fe80::1

iface eno1:1 inet static
  address 192.0.2.11/27

iface eno10 inet manual
"""
BOND = """auto bond0
iface bond0 inet static
\taddress 192.0.2.10/24
\tbond-slaves eno1 eno2
\tbond-mode 802.3ad

auto bond0.7
iface bond0.7 inet static
\taddress 198.51.100.10/24
"""


def by_name(text):
    return {each["iface"]: each for each in parse_interfaces(text)}


@pytest.mark.parametrize("text", [INSTALLER, INSTALLER.replace("\n", "\r\n"), INSTALLER.rstrip()])
def test_the_installers_file(text):
    assert with_bridge(text, "eno1", "vmbr0", MAC) == (
        INSTALLER.replace("inet dhcp", "inet manual").replace("iface eno1 inet6 auto\n", "")
        + f"\nauto vmbr0\niface vmbr0 inet dhcp\n{BRIDGE}\niface vmbr0 inet6 auto\n"
    )


def test_addresses_routes_and_aliases_move_and_device_settings_stay():
    text = with_bridge(PROVIDER, "eno1", "vmbr0", MAC)
    before, after = by_name(PROVIDER), by_name(text)
    assert set(after) == {"eno1", "eno10", "vmbr0", "vmbr0:1"}
    for field in ("cidr", "gateway", "cidr6", "gateway6", "mtu", "autostart"):
        assert after["vmbr0"][field] == before["eno1"][field]
    assert (after["vmbr0:1"]["cidr"], after["vmbr0:1"]["autostart"]) == ("192.0.2.11/27", 1)
    assert (after["eno1"]["method"], after["eno1"]["mtu"]) == ("manual", before["eno1"]["mtu"])
    assert after["eno1"]["options"] == ["pre-up ethtool -K eno1 tso off"]
    assert "gw 192.0.2.1 dev vmbr0\n" in text
    assert "10.0.0.0/8 dev eno10\n" in text
    assert affected(PROVIDER, text) == {"eno1", "eno1:1", "vmbr0", "vmbr0:1"}


def test_a_bond_stays_a_bond_and_comes_up_before_what_is_built_on_it():
    text = with_bridge(BOND, "bond0", "vmbr0", MAC)
    after = by_name(text)
    assert (after["bond0"]["slaves"], after["bond0"]["bond_mode"]) == ("eno1 eno2", "802.3ad")
    assert (after["vmbr0"]["bridge_ports"], after["vmbr0"]["cidr"]) == ("bond0", "192.0.2.10/24")
    assert [each["iface"] for each in in_order(text, affected(BOND, text))] == ["bond0", "bond0.7", "vmbr0"]


def test_comments_and_indentation_affect_nothing():
    assert affected(BOND, BOND.replace("\t", "  ") + "#storage\n") == set()


def test_commands_for_the_device_stay_and_those_for_the_address_move():
    device = ["pre-up /sbin/ip link set eth0 up", "post-up ip link set dev eth0 mtu 9000"]
    address = [
        "up ip link set tunnel0 up",
        "up sysctl -w net.ipv4.conf.{}.proxy_arp=1",
        "up echo 0 > /proc/sys/net/ipv6/conf/{}/accept_ra",
    ]
    text = "\n\t".join(["iface eth0 inet dhcp", *device, *(line.format("eth0") for line in address)])
    after = by_name(with_bridge(text + "\n", "eth0", "vmbr0", MAC))
    assert after["eth0"]["options"] == device
    assert after["vmbr0"]["options"][:3] == [line.format("vmbr0") for line in address]
