"""``qm`` and ``pct`` on n1 act on the guests of n2, through real SSH."""

import json

import pytest
import yaml

from lab import wait_for
from tests.lab.cluster.support_pvecm import Terminal
from tests.lab.containers.support_running_containers import BUSYBOX, prepare_node

TIMEOUT = 600


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.cluster(nodes=2, token=None) as lab:
        yield lab


def sh(node, script):
    return node.run(["sh", "-ec", script], timeout=TIMEOUT).stdout


def failure(node, script):
    done = node.run(["sh", "-ec", script], timeout=TIMEOUT, check=False)
    assert (done.returncode, done.stdout) == (255, "")
    return done.stderr


def listed(node, program):
    rows = json.loads(sh(node, f"{program} list --all --output-format json"))
    return {row["vmid"]: (row["node"], row["status"]) for row in rows}


def test_vm_of_another_node(lab, allow_warnings):
    allow_warnings("end task UPID:n2:.*:qmstart:100:")
    n1, n2 = lab.nodes
    sh(n2, "qm create 100 --memory 32 --kvm 0 --cpu qemu64 --vga none")
    sh(n1, "ssh-keygen -q -t ed25519 -N '' -f /root/key; qm set 100 --sshkeys /root/key.pub; qm start 100")
    assert "ssh-ed25519" in json.loads(sh(n1, "qm config 100 --output-format json"))["sshkeys"]
    assert "VM 100 already running" in failure(n1, "qm start 100")
    assert "belongs to node 'n2'" in failure(n1, "QUORATE_NOPROXY=1 qm status 100")
    wait_for(lambda: listed(n1, "qm") == {100: ("n2", "running")}, timeout=TIMEOUT, what="n2's report")
    with Terminal(n1, "env --default-signal=INT qm wait 100") as terminal:
        terminal.expect("waiting until VM 100 stops", timeout=TIMEOUT)
        terminal.type("\x03")
        terminal.expect("interrupted", timeout=TIMEOUT)
        assert terminal.end(timeout=TIMEOUT) == 130
    with n1.start_process(["sh", "-c", "echo $$; exec qm wait 100"]) as command:
        pid = command.stdout.readline().strip()
        assert "waiting until" in command.stdout.readline()
        sh(n1, f"kill -TERM {pid}")
        assert command.wait(TIMEOUT) == 130
    assert sh(n2, "pgrep -f '^qm wait' || true") == ""
    assert "migration finished" in sh(n1, "qm stop 100; qm migrate 100 n1")
    assert sh(n2, "qm status 100; qm destroy 100; ls /etc/pve/nodes/n1/qemu-server") == "status: stopped\n"


def test_container_of_another_node(lab):
    n1, n2 = lab.nodes
    prepare_node(n2)
    sh(n2, f"pct create 200 {BUSYBOX} --rootfs local:0 --hostname db")
    sh(n1, "pct start 200")
    done = n1.run(
        ["pct", "exec", "200", "--", "sh", "-c", "cat; exit 3"], input="a b", check=False, timeout=TIMEOUT
    )
    assert (done.returncode, done.stdout) == (3, "a b")
    with Terminal(n1, "pct exec 200 -- tty") as terminal:
        terminal.expect("/dev/", timeout=TIMEOUT)
        assert terminal.end(timeout=TIMEOUT) == 0
    assert "'pct push 200 /etc/hostname /name'" in failure(n1, "pct push 200 /etc/hostname /name")
    for command in ("status", "config", "pending", "listsnapshot", "df"):
        assert json.loads(sh(n1, f"pct {command} 200 --output-format json"))
    sh(n1, "pct stop 200")
    assert listed(n1, "pct")[200][0] == "n2"


def test_node_without_ssh_is_an_error(lab):
    n1, n2 = lab.nodes
    sh(n2, "qm create 101 --memory 32")
    n2.systemctl("stop", "ssh")
    try:
        assert "595 node 'n2' does not respond" in failure(n1, "qm status 101")
    finally:
        n2.systemctl("start", "ssh")


@pytest.mark.parametrize(
    "command",
    [
        *("pvesm status", "pvesm list local", "pveam list local", "ha-manager status", "ha-manager config"),
        *("pvecm link list", "pve-firewall status", "pve-firewall localnet", "pve-firewall simulate"),
        *("pvesr lost", "pct cpusets", "pvesh ls /nodes/n2/qemu"),
    ],
)
def test_listing_is_yaml(lab, command):
    assert isinstance(yaml.safe_load(sh(lab.nodes[0], f"{command} --output-format yaml")), list | dict)
