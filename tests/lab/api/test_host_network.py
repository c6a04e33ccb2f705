"""A node's management interface becomes a bridge, and changes that cut the node off are rolled back."""

from __future__ import annotations

import json

import pytest

from lab import wait_for
from lab.cluster import wait_mounted
from lab.roots.plain import ensure_archive
from lab.storage.shared import share

FILE = "/etc/network/interfaces"
ADDRESS, OTHER = "10.77.0.2", "10.77.0.102"
long = pytest.mark.long


def sh(node, script, check=True):
    return node.run(["sh", "-ec", script], check=check, timeout=180)


def link(node, name):
    return json.loads(sh(node, f"ip -json address show dev {name}").stdout)[0]


def reaches(lab, address=ADDRESS):
    return sh(lab.nodes[0], f"ping -c1 -w2 {address}", check=False).returncode == 0


def install(node, package):
    share(ensure_archive(package), [node], f"/mnt/{package}")
    sh(node, f"DEBIAN_FRONTEND=noninteractive dpkg --auto-deconfigure -i /mnt/{package}/*.deb")


def stage_wrong_address(node):
    sh(node, f"sed 's/{ADDRESS}/{OTHER}/' {FILE} > {FILE}.new")


def start_trial(lab, node):
    stage_wrong_address(node)
    sh(node, "systemd-run --collect --unit=trial pvenode network apply --timeout 600")
    wait_for(lambda: reaches(lab, OTHER), timeout=60, what="the new address")


def wait_rolled_back(lab, node, before):
    wait_for(
        lambda: sh(node, f"test -e {FILE}.rollback", check=False).returncode, timeout=60, what="the rollback"
    )
    wait_for(lambda: reaches(lab), timeout=60, what="the old address")
    assert node.read_file(FILE) == before
    assert not reaches(lab, OTHER)
    assert OTHER in node.read_file(f"{FILE}.new")


@pytest.fixture(scope="module", params=["ifupdown", pytest.param("ifupdown2", marks=long)])
def lab(request, laboratories):
    """Two hosts: the first is the gateway of the second, which has a bridge with a guest."""
    with laboratories.lab(nodes=2) as lab:
        node = lab.nodes[1]
        if request.param == "ifupdown2":
            install(node, "ifupdown2")
        sh(node, f"echo '    gateway 10.77.0.1' >> {FILE}; ip route add default via 10.77.0.1")
        wait_mounted(node)
        mac = link(node, "eth0")["address"]
        assert "+\tbridge-ports eth0" in sh(node, "pvenode network bridge --dry-run").stdout
        assert "reachable by 10.77.0.1" in sh(node, "pvenode network bridge").stdout
        assert (link(node, "vmbr0")["address"], link(node, "eth0")["master"]) == (mac, "vmbr0")
        sh(node, "ip tuntap add tap100i0 mode tap; ip link set tap100i0 master vmbr0 up")
        yield lab


def test_the_bridge_has_the_address_and_the_route(lab):
    node = lab.nodes[1]
    assert reaches(lab)
    assert [each for each in link(node, "eth0")["addr_info"] if each["family"] == "inet"] == []
    assert "via 10.77.0.1 dev vmbr0" in sh(node, "ip route show default").stdout
    assert "a bridge already" in sh(node, "pvenode network bridge", check=False).stderr


def test_guests_stay_connected_through_a_change_of_their_bridge(lab):
    node = lab.nodes[1]
    sh(node, "pvesh set /nodes/n2/network/vmbr0 --type bridge --cidr6 fd77::2/64; pvenode network apply")
    assert "fd77::2" in [each["local"] for each in link(node, "vmbr0")["addr_info"]]
    assert link(node, "tap100i0")["master"] == "vmbr0"


@pytest.mark.parametrize(
    ("edit", "cause"),
    [
        ("s/bridge-ports eth0/bridge-ports none/", f"10.77.0.1 does not answer {ADDRESS}"),
        pytest.param(f"s/{ADDRESS}/{OTHER}/", f"no longer has the address {ADDRESS}", marks=long),
        pytest.param("s/vmbr0/vmbr1/", "'tap100i0' of a running guest", marks=long),
    ],
)
def test_a_change_that_cuts_something_off_is_rolled_back(lab, edit, cause):
    node = lab.nodes[1]
    before = node.read_file(FILE)
    sh(node, f"sed '{edit}' {FILE} > {FILE}.new")
    failed = sh(node, "pvenode network apply --timeout 5", check=False)
    assert failed.returncode != 0
    assert cause in failed.stdout + failed.stderr
    wait_for(lambda: reaches(lab), timeout=30, what="the node")
    assert (node.read_file(FILE), link(node, "tap100i0")["master"]) == (before, "vmbr0")
    sh(node, "pvenode network revert")


def test_a_change_whose_task_is_killed_is_rolled_back(lab):
    node = lab.nodes[1]
    before = node.read_file(FILE)
    start_trial(lab, node)
    sh(node, "systemctl kill --signal=KILL trial")
    wait_rolled_back(lab, node, before)


@long
def test_a_change_is_rolled_back_after_a_power_cut(lab):
    node = lab.nodes[1]
    before = node.read_file(FILE)
    start_trial(lab, node)
    node.power_cut()
    node.power_on()
    wait_mounted(node)
    wait_rolled_back(lab, node, before)


@long
def test_a_new_address_stays_when_it_is_confirmed(lab):
    node = lab.nodes[1]
    start_trial(lab, node)
    sh(node, "pvenode network confirm")
    wait_for(
        lambda: sh(node, f"test -e {FILE}.new", check=False).returncode, timeout=60, what="the task's end"
    )
    assert OTHER in node.read_file(FILE)
    assert ADDRESS in node.read_file(f"{FILE}.old")
    assert reaches(lab, OTHER)


@long
def test_a_host_as_debians_installer_leaves_it_keeps_its_dhcp_lease(new_lab):
    lab = new_lab(nodes=2)
    server, node = lab.nodes
    install(server, "busybox")
    install(node, "isc-dhcp-client")
    pool = (
        "start 10.77.0.150\nend 10.77.0.199\ninterface eth0\nopt subnet 255.255.255.0\nopt router 10.77.0.1\n"
    )
    sh(server, f"echo '{pool}lease_file /run/leases' > /run/dhcp.conf; touch /run/leases")
    sh(server, "systemd-run busybox udhcpd -f /run/dhcp.conf")
    config = "auto lo\niface lo inet loopback\nallow-hotplug eth0\niface eth0 inet dhcp"
    sh(node, f"ifdown eth0; echo '{config}' > {FILE}; systemd-run --scope ifup eth0")
    (leased,) = [each["local"] for each in link(node, "eth0")["addr_info"] if each["family"] == "inet"]
    wait_mounted(node)
    sh(node, "pvenode network bridge")
    assert reaches(lab, leased)
    (client,) = sh(node, "pgrep -a dhclient").stdout.splitlines()
    assert client.endswith("vmbr0")


@long
def test_a_host_with_systemd_networkd_is_told_what_to_do(new_lab):
    (node,) = new_lab(nodes=1).nodes
    wait_mounted(node)
    unit = "[Match]\nName=eth0\n[Network]\nAddress=10.77.0.1/24"
    sh(node, f"echo '{unit}' > /etc/systemd/network/10-eth0.network")
    sh(
        node,
        "systemctl unmask systemd-networkd.service systemd-networkd.socket; systemctl start systemd-networkd",
    )
    wait_for(lambda: "configured" in sh(node, "networkctl list eth0").stdout, timeout=60, what="networkd")
    assert "configured by systemd-networkd" in sh(node, "pvenode network bridge", check=False).stderr
