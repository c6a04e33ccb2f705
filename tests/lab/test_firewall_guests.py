"""Guests' rules on kernels that track bridged connections. User-Mode Linux cannot load the host's table."""

import gzip
import shutil
import stat
from pathlib import Path

import pytest

from lab import tiny_guest, wait_for
from tests.support import firewall_packets

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

PYTHON = "/opt/quorate/.venv/bin/python"
GUEST_INIT = """#!/bin/busybox sh
busybox --install -s /bin
while read m; do insmod $m; done < /etc/modules
ip address add 10.99.0.100/24 dev eth0; ip link set eth0 up
while :; do nc 10.99.0.1 5000 -e cat; sleep 1; done
"""
"""Opens a connection, and then only answers."""
PEER = """
import os, socket
connection = socket.create_server(("10.99.0.1", 5000)).accept()[0]
open("/run/connected", "w").close()
os.mkfifo("/run/send")
with open("/run/echoes", "ab", buffering=0) as echoes:
    while True:
        connection.sendall(open("/run/send", "rb").read())
        echoes.write(connection.recv(100))
"""
CONNECT = "import socket, sys; socket.create_connection(('10.99.0.100', int(sys.argv[1])), timeout=5)"
RULES = "[OPTIONS]\nenable: 1\nlog_level_in: info\n[RULES]\nIN ACCEPT -p tcp -dport 80\n"


def sh(node, script):
    return node.run(["sh", "-ec", script], timeout=300).stdout


def reaches(node, port):
    return "refused" in node.run(["python3", "-c", CONNECT, str(port)], check=False).stderr


def test_real_packets_get_the_simulated_verdicts(laboratories):
    with laboratories.lab(kernel="uml", daemons=False, nodes=1) as lab:
        script = Path(firewall_packets.__file__).read_text()
        lab.nodes[0].run(["unshare", "--net", PYTHON, "-", "guests", "1", "10"], input=script, timeout=300)


def test_vm_is_filtered_and_its_idle_connection_survives_a_live_migration(laboratories, tmp_path):
    files = tmp_path / "guest"
    shutil.copytree(tiny_guest.ensure_tiny_guest(), files)
    with (files / "initrd.img").open("ab") as initrd:
        initrd.write(
            gzip.compress(tiny_guest.archive([("init", stat.S_IFREG | 0o755, GUEST_INIT.encode(), 0)]))
        )
    seen = {str(files): "/srv/guest"}
    with laboratories.cluster(kernel="uml", nodes=2, links=2, cluster_links=1, seen=seen) as lab:
        n1, n2 = lab.nodes
        for node in lab.nodes:
            sh(node, "ip link add vmbr0 up type bridge; ip address flush vec1; ip link set vec1 master vmbr0")
            n1.write_file(f"/etc/pve/nodes/{node.name}/host.fw", "[OPTIONS]\nenable: 0\n")
        sh(n1, "ip address add 10.99.0.1/24 dev vmbr0; systemctl stop pve-ha-crm pve-ha-lrm pvescheduler")
        n1.write_file("/etc/pve/firewall/cluster.fw", "[OPTIONS]\nenable: 1\n")
        n1.write_file("/etc/pve/firewall/100.fw", RULES)
        n1.write_file("/run/peer.py", PEER)
        sh(n1, "systemd-run python3 /run/peer.py")
        boot = "-kernel /srv/guest/vmlinuz -initrd /srv/guest/initrd.img -append 'quiet no_timer_check'"
        n1.write_file(
            "/etc/pve/qemu-server/100.conf",
            f"args: {boot}\nkvm: 0\nmemory: 128\nvga: none\n"
            "net0: virtio=02:00:00:00:01:00,bridge=vmbr0,firewall=1\n",
        )
        sh(n1, "qm start 100")
        wait_for(lambda: "connected" in sh(n1, "ls /run"), timeout=1200, what="the guest to connect")
        assert (reaches(n1, 80), reaches(n1, 22)) == (True, False)

        sh(n2, "systemctl kill --signal STOP pve-firewall")  # the start itself must load the rules
        assert "tracked connections" in sh(n1, "qm migrate 100 n2 --online")
        assert (reaches(n1, 22), reaches(n1, 80)) == (False, True)
        sh(n1, "echo first > /run/send")
        wait_for(lambda: "first" in n1.read_file("/run/echoes"), timeout=120, what="the echo")

        sh(n2, "systemctl kill --signal CONT pve-firewall")
        # Without its entry, the same connection is blocked
        sh(n2, "sleep 2; conntrack --flush")
        sh(n1, "echo second > /run/send")
        log = "pvesh get /nodes/n2/qemu/100/firewall/log --limit 0 --output-format json"
        wait_for(lambda: "SPT=5000" in sh(n2, log), timeout=300, what="the dropped segment in the log")
        assert "second" not in n1.read_file("/run/echoes")
