"""What the process of a confined VM can reach on a real node, and the guide."""

import json

import pytest

from lab import wait_for
from lab.guests.checking_vm import PYTHON
from tests.lab.guide import PAGES, perform_and_count, read_guide
from tests.lab.vms.support_confined import assert_confined

PROBE = r"""
import ctypes, json, os, signal, socket, sys
from pathlib import Path
from quorate.ipc.client import Client, IpcError

own, other = (int(Path(f"/run/qemu-server/{vmid}.pid").read_text()) for vmid in sys.argv[1:3])
files = ["/etc/pve/priv/authkey.key", "/etc/pve/user.cfg", "/etc/pve/local/pve-ssl.key", "/etc/shadow"]
files += [sys.argv[3], f"/proc/{other}/mem", "/../../../etc/passwd"]
sockets = {line.split()[-1] for line in Path("/proc/net/unix").read_text().splitlines() if " /" in line}
sockets = sorted(path for path in sockets if Path(path).is_socket())
status = dict(line.split(":", 1) for line in Path(f"/proc/{own}/status").read_text().splitlines())
root, namespaces = os.open(f"/proc/{own}/root", os.O_PATH), os.pidfd_open(own)
if sys.argv[4] == "enter":
    assert ctypes.CDLL(None).setns(namespaces, 0x20000 | 0x40000000) == 0
    os.fchdir(root)
    os.chroot(".")
    os.setgroups([*map(int, status["Groups"].split())])
    os.setresgid(*map(int, status["Gid"].split()[:3]))
    os.setresuid(*map(int, status["Uid"].split()[:3]))

def connect(path):
    for kind in (socket.SOCK_STREAM, socket.SOCK_SEQPACKET, socket.SOCK_DGRAM):
        with socket.socket(socket.AF_UNIX, kind) as client:
            if client.connect_ex(path) == 0:
                return
    raise OSError

def works(call, *arguments):
    try:
        call(*arguments)
        return True
    except OSError:
        return False

reached = {path: works(os.open, path, os.O_RDONLY) for path in files}
reached |= {path: works(connect, path) for path in sockets}
reached |= {"signal": works(os.kill, other, 0), "pmxcfs": works(Client().get_config, "user.cfg")}
reached |= {f"write {path}": os.access(path, os.W_OK) for path in ("/", "/run", "/etc", "/usr/lib")}
print(json.dumps(reached))
"""
IMPORT = """cd /root; head -c 4M /dev/urandom > data; qemu-img convert -O vmdk data foreign.vmdk
qm create 203; pvesh set /cluster/options --bwlimit clone=1024
qm disk import 203 foreign.vmdk local --format qcow2 & task=$!
until pid=$(pgrep -f '^qemu-img convert'); do kill -0 $task; sleep 0.1; done
{ cat /proc/$pid/status /proc/$pid/net/dev; ls /proc/$pid/root; } > seen
wait $task; pvesh set /cluster/options --delete bwlimit"""
VM = ("--memory", "32", "--kvm", "0", "--net0", "virtio,bridge=vmbr0")


@pytest.fixture(scope="module")
def lab(laboratories):
    with laboratories.cluster(nodes=2, token=None) as lab:
        for node in lab.nodes:
            node.run(["ip", "link", "add", "vmbr0", "up", "type", "bridge"])
        yield lab


@pytest.fixture
def start(lab):
    node, vmids = lab.nodes[0], []

    def start(vmid, *options):
        vmids.append(str(vmid))
        node.run(["qm", "create", str(vmid), *VM, *options])
        node.run(["qm", "start", str(vmid)])
        return int(node.read_file(f"/run/qemu-server/{vmid}.pid"))

    yield start
    for vmid in vmids:
        node.run(["sh", "-ec", f"qm stop {vmid}; qm destroy {vmid}"])
    assert (
        node.run(
            ["sh", "-c", "ls -d /run/qemu-server/2*.confined /etc/pve/confinement/2*"], check=False
        ).stdout
        == ""
    )


def test_confined_process_reaches_nothing_of_the_node_or_other_vms(lab, start, allow_warnings):
    allow_warnings("refused an IPC connection")
    node = lab.nodes[0]
    pid = start(200, "--scsi0", "local:0.01,format=qcow2")
    start(201, "--scsi0", "local:0.01")
    node.run(["pveum", "user", "add", "ann@pve"])
    probe = [PYTHON, "-c", PROBE, "200", "201", "/var/lib/vz/images/201/vm-201-disk-0.raw"]
    as_root, confined = (json.loads(node.run([*probe, mode]).stdout) for mode in ("stay", "enter"))
    assert {"/var/run/qemu-server/201.qmp", "/run/systemd/private"} <= as_root.keys()
    assert any("pvedaemon" in name for name in as_root)
    assert [name for name, works in as_root.items() if not works and not name.startswith("write")] == []
    assert [name for name, works in confined.items() if works] == ["/var/run/qmeventd.sock"]
    assert_confined(node, 200)
    opened = node.run(
        ["find", f"/proc/{pid}/fd/", "-mindepth", "1", "(", "-xtype", "d", "-o", "-lname", "/etc/*", ")"]
    )
    assert opened.stdout == ""


def test_power_off_is_noticed_after_a_restart_of_qmeventd(lab, start):
    node = lab.nodes[0]
    start(202)
    node.systemctl("restart", "qmeventd")

    def is_cleaned_up():
        node.run(["sh", "-c", "echo 'o /h 0x604 0x2000' | qm monitor 202"], check=False)
        return node.run(["test", "-e", "/run/qemu-server/202.confined"], check=False).returncode != 0

    wait_for(is_cleaned_up, timeout=90, period=2, what="the end of the VM")


def test_confinement_guide(lab, record_property):
    perform_and_count(lab, read_guide(PAGES / "confinement.md"), record_property)
    done = lab.nodes[1].run(
        ["qm", "migrate", "100", "n1", "--online", "--with-local-disks", "--migration_type", "tls"]
    )
    assert "(TLS)" in done.stdout
    for node in lab.nodes:  # neither a link to the node's key, nor the migration's own
        assert node.run(["ls", "/run/qemu-server/tls"]).stdout == ""
    assert "confined: 1" in lab.nodes[0].run(["qm", "status", "100", "--verbose"]).stdout
    lab.nodes[0].run(["sh", "-ec", "qm stop 100"])


def test_import_is_parsed_without_root_network_or_files(lab):
    node = lab.nodes[0]
    node.run(["sh", "-ec", IMPORT])
    first = "/var/lib/vz/images/203/vm-203-disk-0.qcow2"
    node.run(["qemu-img", "compare", "/root/data", first])
    seen = node.read_file("/root/seen")
    assert "Uid:\t1899" in seen
    assert "CapPrm:\t0000000000000000" in seen
    assert "eth0" not in seen
    assert seen.split()[-6:] == ["bin", "lib", "lib64", "source", "target", "usr"]
    assert node.run(["sh", "-ec", "qm destroy 203; find /tmp -name 'quorate-*'"]).stdout == ""
