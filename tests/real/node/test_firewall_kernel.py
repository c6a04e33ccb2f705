"""The firewall's daemon and rules on the real kernel, in a network namespace of the test's own."""

import json
import socket
import subprocess
import sys
from contextlib import ExitStack, contextmanager
from dataclasses import replace

import pytest

from lab import wait_for
from quorate.base.process.commands import run_command
from quorate.config.fw.model import CLUSTER_FILE, Level
from quorate.firewall import editing, report
from quorate.firewall.connections import export_connections, import_connections
from quorate.firewall.errors import FirewallError
from quorate.firewall.port_protection import protect_port
from quorate.firewall.state import State
from quorate.firewall.temporary import allow_server
from tests.support import firewall_packets
from tests.support.firewall_node import ENABLED, FirewallNode
from tests.support.private_mounts import private_mounts
from tests.support.private_network import private_network
from tests.support.seeds import seed_of_run

SERVE = """
import logging, pathlib, sys
from quorate.base.settings import Settings
from quorate.firewall.daemon import serve
logging.basicConfig(level=logging.INFO)
serve(Settings(root=pathlib.Path(sys.argv[1])))
"""
pytestmark = [pytest.mark.real, pytest.mark.timeout(600)]

FAR = "192.0.2.9"


def sh(script):
    return subprocess.run(["sh", "-ec", script], check=True, capture_output=True, text=True).stdout


@pytest.fixture
def node(tmp_path):
    node = FirewallNode(tmp_path)
    node.host = replace(node.host, run=run_command)
    node.write("corosync.conf", "")
    with private_mounts(), private_network(node.settings.at("/sys")):
        sh(
            "ip link add out up type veth peer name far; ip link set far up;"
            " ip address add 10.1.1.1/24 dev out"
        )
        sh("ip neigh add 10.1.1.254 lladdr 02:00:00:00:00:02 dev out; ip route add default via 10.1.1.254")
        yield node


@contextmanager
def daemon(node):
    with subprocess.Popen([sys.executable, "-c", SERVE, str(node.settings.root), "firewall"]) as process:
        try:
            yield process
        finally:
            process.terminate()
    assert process.returncode == 0


def may_send(port):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sender:
        try:
            sender.sendto(b"x", (FAR, port))
        except PermissionError:
            return False
    return True


def until(look, what):
    wait_for(look, timeout=60, what=what)


def test_real_packets_get_the_simulated_verdicts():
    argv = [sys.executable, firewall_packets.__file__, "host", str(seed_of_run(1)), "12"]
    done = subprocess.run(["unshare", "--net", *argv], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def test_daemon_follows_the_files_counts_logs_and_repairs(node):
    state, rules = State(node.settings), "OUT DROP -p udp -dport 1 -log warning\nOUT DROP -p udp -dport 2\n"
    state.log.parent.mkdir(parents=True)
    state.pidfile.parent.mkdir()
    sh("nft add table inet other")

    def hits():
        file = editing.read_file(node.host, CLUSTER_FILE)[0]
        return [packets for packets, _ in report.hit_counts(node.host, file.rules, Level.CLUSTER, "")[0]]

    with daemon(node):
        node.write(CLUSTER_FILE, f"{ENABLED}[RULES]\n{rules}")
        until(lambda: not may_send(2), "the rules")
        until(lambda: not may_send(1) and state.log.exists() and "DPT=1 " in state.log.read_text(), "the log")
        assert state.log.read_text().startswith("0 4 PVEFW-HOST-OUT ")
        assert f" DROP: OUT=out SRC=10.1.1.1 DST={FAR} " in state.log.read_text()
        before = hits()

        node.write(CLUSTER_FILE, f"{ENABLED}[RULES]\nOUT DROP -p udp -dport 3\n{rules}")
        until(lambda: not may_send(3), "the new rule")
        assert (before[1], hits()) == (1, [1, *before])
        assert sh("nft list tables") == "table inet other\ntable inet quorate\n"

        sh("nft flush ruleset")
        until(lambda: not may_send(3), "the repair")

        node.write(CLUSTER_FILE, f"{ENABLED}policy_out: DROP\n")
        until(lambda: not may_send(4), "the policy")
        allow_server(node.host, f"{FAR}:3260")
        assert may_send(4)

    assert "quorate" in sh("nft list tables")
    sh(f"nft flush ruleset; nft -f {state.boot_script}; rm {state.loaded}")  # as at a boot
    assert not may_send(5)
    node.write(CLUSTER_FILE, "[OPTIONS]\nenable: 0\n")
    with daemon(node):
        until(lambda: sh("nft list tables") == "" and not state.boot_script.exists(), "the removal")


def test_guest_is_not_connected_if_its_rules_cannot_be_loaded(node):
    def broken_nft(argv, **options):
        return run_command(["false"] if argv[0] == "nft" else argv, **options)

    host, nic = replace(node.host, run=broken_nft), {"firewall": "1", "bridge": "vmbr0"}
    node.write("firewall/100.fw", ENABLED)
    protect_port(host, "tap100i0", nic, "02:00:00:00:01:00")
    node.write(CLUSTER_FILE, ENABLED)
    protect_port(host, "tap100i0", {"bridge": "vmbr0"}, "02:00:00:00:01:00")
    with pytest.raises(FirewallError, match="cannot load table 'bridge quorate'"):
        protect_port(host, "tap100i0", nic, "02:00:00:00:01:00")
    assert not State(node.settings).loaded.exists()


def test_connections_of_one_guest_are_copied(node):
    marks = "ct state new ct mark set tcp dport map { 1 : 100, 2 : 101 }"
    sh(f"nft 'table inet t {{ chain c {{ type filter hook output priority 0; {marks}; }}; }}'")
    pairs = []
    with ExitStack() as sockets:
        for address, port in (("127.0.0.1", 1), ("::1", 1), ("127.0.0.1", 2)):
            family = socket.AF_INET6 if ":" in address else socket.AF_INET
            server = sockets.enter_context(socket.create_server((address, port), family=family))
            client = sockets.enter_context(socket.create_connection((address, port), timeout=60))
            pairs.append((client, sockets.enter_context(server.accept()[0])))
        entries = json.loads(json.dumps(export_connections(100)))
        sh("conntrack -F")
        assert import_connections(100, entries) == import_connections(100, entries) == 2
        lines = sh("conntrack -L").splitlines()
        sh("nft add rule inet t c ct state != established drop")
        for client, server in pairs[:2]:
            server.sendall(b"x")
            assert client.recv(1) == b"x"
    assert len(lines) == 2
    assert all("ESTABLISHED" in line and "[ASSURED] mark=100" in line for line in lines)
