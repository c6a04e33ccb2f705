"""A VM with its firewall on in a private network. Only Debian's kernel has both bridge conntrack and NAT.

Two emulated nodes run the daemons that this needs. n1 has two votes, so HA needs no third node to recover
the guests of n2. The outside is a namespace on their second link.
"""

import json
import re

import pytest

from lab import wait_for
from lab.cluster import wait_writable
from lab.guests import talking_vm, tiny_guest
from lab.guests.ha import FAILOVER_SECONDS, SETTLE_SECONDS
from lab.guests.namespaces import NamespaceGuest
from lab.handmade import form_by_hand
from lab.nodes.bmc import enable_power_fencing
from tests.lab.firewall.support_firewall import sh
from tests.lab.ha.support_ha import NODE_FAILURE

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

GUEST, OUTSIDE = "10.200.0.2", "10.99.0.9"
SECOND_LINK = (
    "ip link add vmbr0 up type bridge; ip link set eth1 master vmbr0; ip address add {}/24 dev vmbr0"
)
PLUG_OUTSIDE = f"""ip netns add outside
ip link add out up master vmbr0 type veth peer name eth0 netns outside
ip -n outside link set eth0 up; ip -n outside address add {OUTSIDE}/24 dev eth0"""
RULES = f"[OPTIONS]\nenable: 1\n[IPSET ipfilter-net0]\n{GUEST}\n[RULES]\nIN ACCEPT -p tcp -dport 80\n"
VM = """args: {}
cpu: qemu64
memory: 128
name: talker
net0: virtio=02:00:00:00:01:00,bridge=red,firewall=1
vga: none
"""


@pytest.fixture(scope="module")
def lab(laboratories, tmp_path_factory):
    seen = {str(talking_vm.copy_files(tmp_path_factory.mktemp("talker"))): tiny_guest.PLACE}
    with laboratories.lab(kernel="qemu", nodes=2, links=2, daemons=False, seen=seen) as lab:
        n1 = lab.nodes[0]
        for node in lab.nodes:
            sh(node, "systemctl unmask pve-cluster qmeventd pve-networks pve-ha-crm pve-ha-lrm")
        form_by_hand(lab, token=n1.required_token, votes={"n1": 2})
        for number, node in enumerate(lab.nodes, 1):
            wait_writable(node)
            sh(node, "pvecm updatecerts; systemctl start qmeventd")
            sh(node, SECOND_LINK.format(f"10.99.0.{number}"))
            n1.write_file(f"/etc/pve/nodes/{node.name}/host.fw", "[OPTIONS]\nenable: 0\n")
        sh(n1, f"{PLUG_OUTSIDE}; mkdir -p /etc/pve/firewall")
        n1.write_file("/etc/pve/firewall/cluster.fw", "[OPTIONS]\nenable: 1\n")
        n1.write_file("/etc/pve/firewall/100.fw", RULES)
        yield lab


def test_vm_stays_filtered_and_connected_in_a_live_migration_and_an_ha_failover(lab, allow_warnings):
    allow_warnings(NODE_FAILURE)
    n1, n2 = lab.nodes
    sh(n1, "pvecm network create red --subnet 10.200.0.0/24")
    n1.write_file("/etc/pve/qemu-server/100.conf", VM.format(talking_vm.qemu_arguments(OUTSIDE)))
    properties = sh(n1, "udevadm settle; udevadm info --query property /sys/class/net/vxlan_red").split()
    assert {"NM_UNMANAGED=1", "ID_NET_MANAGED_BY=quorate"} <= set(properties)

    def open_ports():
        return [port for port in (22, 80) if neighbor.reaches(GUEST, port, wait=2)]

    def open_forwards():
        return [port for port in (8022, 8080) if is_reached_from_outside(n1, port)]

    talking_vm.start_server(n1, namespace="outside")
    sh(n1, "qm start 100; pvecm network set red --forwards tcp:8022:100:22,tcp:8080:100:80")
    assert talking_vm.await_connection(n1) == "10.99.0.1"
    neighbor = NamespaceGuest(n1, 901, "red").plug()
    assert (open_ports(), open_forwards()) == ([80], [8080])

    log = sh(n1, "qm migrate 100 n2 --online")
    assert "handed over 1 connections" in log
    assert re.search(r"copied ([1-9]\d*) of \1 tracked connections", log)
    talking_vm.await_echo(n1, "there")
    assert (open_ports(), open_forwards()) == ([80], [8080])

    # The short timers would reset an emulated node on a busy machine.
    sh(n1, "pvesh set /cluster/options --ha timers=long; ha-manager add vm:100 --force 1")
    for node in lab.nodes:
        sh(node, "systemctl start pve-ha-crm pve-ha-lrm")
    enable_power_fencing(lab.record, n1)
    await_started(n1, "n2")
    sh(n1, "nft delete table bridge quorate")  # the rules of the VM's first run must not count

    n2.power_cut()
    talking_vm.start_server(n1, namespace="outside")
    # The VM connects only with a lease, and NAT gives it the address of n1.
    assert talking_vm.await_connection(n1, FAILOVER_SECONDS * n1.slowness) == "10.99.0.1"
    talking_vm.await_echo(n1, "recovered")
    await_started(n1, "n1")
    assert (open_ports(), open_forwards()) == ([80], [8080])


def is_reached_from_outside(node, port):
    """Nothing listens in the VM, so a connection that is not dropped is refused."""
    connect = ["timeout", "5", "bash", "-c", f": < /dev/tcp/10.99.0.1/{port}"]
    result = node.run(["ip", "netns", "exec", "outside", *connect], check=False)
    assert result.returncode == 124 or "refused" in result.stderr, result.stderr
    return result.returncode != 124


def await_started(asked, name):
    def service():
        status = asked.run(["cat", "/etc/pve/ha/manager_status"], check=False).stdout
        return json.loads(status or "{}").get("service_status", {}).get("vm:100", {})

    wait_for(
        lambda: {"state": "started", "node": name, "running": 1}.items() <= service().items(),
        timeout=SETTLE_SECONDS,
        slowness=asked.slowness,
        period=3,
        what=f"HA to run the VM on {name}",
        seen=lambda: str(service()),
    )
