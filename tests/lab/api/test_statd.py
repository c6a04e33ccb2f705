"""The status daemon: nodes see each other's usage and tasks; the database's commands work in a node."""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import partial
from typing import Any

import pytest

from lab import Lab, Node, wait_for
from lab.storage.btrfs import mount_btrfs

pytestmark = pytest.mark.lab

ROUNDS_SECONDS = 60.0
"""Several rounds of 10 s."""


@pytest.fixture(scope="module")
def pair(laboratories: Any) -> Iterator[Lab]:
    with laboratories.cluster(nodes=2, token=None) as lab:
        yield lab


def usage(node: Node) -> dict[str, list[str]]:
    """Columns by node. Without rrdcached's directory there are no files, and the old format is told."""
    lines = [line.partition(":") for line in node.read_file("/etc/pve/.rrd").splitlines()]
    kinds = ("pve-node-9.0/", "pve2-node/")
    return {key.partition("/")[2]: value.split(":") for key, _, value in lines if key.startswith(kinds)}


def sees(node: Node, keys: set[str]) -> bool:
    return keys <= usage(node).keys()


def test_nodes_see_each_others_usage(pair: Lab) -> None:
    keys = {node.name for node in pair.nodes}
    for node in pair.nodes:
        wait_for(partial(sees, node, keys), timeout=ROUNDS_SECONDS, what="both nodes' usage")
        for key in keys:
            columns = usage(node)[key]
            assert len(columns) in (15, 22)
            assert int(columns[7]) > int(columns[8]) > 0  # memory
            assert int(columns[4]) > 0  # processors


def test_usage_is_archived_on_every_node(pair: Lab) -> None:
    for node in pair.nodes:
        for other in pair.nodes:
            file = f"/var/lib/rrdcached/db/pve-node-9.0/{other.name}"
            wait_for(partial(has, node, file), timeout=ROUNDS_SECONDS, what=f"{file} on {node.name}")


def test_lists_of_tasks_are_told(pair: Lab) -> None:
    first, second = pair.nodes
    wait_for(
        lambda: {"tasklist", "kv/version-info"} <= set(told(second).get(first.name, {})),
        timeout=ROUNDS_SECONDS,
        what="the keys of the other node",
    )


def has(node: Node, file: str) -> bool:
    return node.run(["test", "-s", file], check=False).returncode == 0


def told(node: Node) -> dict[str, dict[str, int]]:
    found: dict[str, dict[str, int]] = json.loads(node.read_file("/etc/pve/.version"))["kvstore"]
    return found


def test_the_daemons_words(pair: Lab) -> None:
    node = pair.nodes[0]
    assert says(node, "status") == "running"
    again = node.run(["pvestatd", "start", "--debug"], check=False)
    assert again.returncode == 1
    assert f"already running as process {process_of(node)}" in again.stderr
    node.run(["pvestatd", "stop"])
    assert says(node, "status") == "stopped"
    assert node.run(["test", "-e", "/run/pvestatd.pid"], check=False).returncode == 1
    node.run(["pvestatd", "start"])
    first = wait_for(lambda: process_of(node), timeout=ROUNDS_SECONDS, what="its process")
    node.run(["pvestatd", "restart"])
    wait_for(lambda: process_of(node) not in ("", first), timeout=ROUNDS_SECONDS, what="the new process")
    assert says(node, "status") == "running"


def says(node: Node, word: str) -> str:
    return node.run(["pvestatd", word]).stdout.strip()


def process_of(node: Node) -> str:
    return node.run(["cat", "/run/pvestatd.pid"], check=False).stdout.strip()


CONTAINER = """
set -e
tree=/var/lib/lxc/101/rootfs
mkdir -p $tree/bin $tree/sbin $tree/etc $tree/proc $tree/sys $tree/dev
cp /bin/busybox $tree/bin/busybox
ln -s busybox $tree/bin/sh
ln -s ../bin/busybox $tree/sbin/init
cat > /var/lib/lxc/101/config <<END
lxc.uts.name = box
lxc.rootfs.path = dir:$tree
lxc.init.cmd = /sbin/init
lxc.signal.halt = SIGUSR1
lxc.net.0.type = empty
lxc.mount.auto = proc:mixed sys:mixed
lxc.apparmor.profile = unconfined
END
lxc-start -n 101 -P /var/lib/lxc
"""


def test_a_containers_figures(pair: Lab) -> None:
    first, second = pair.nodes
    first.write_file("/etc/pve/lxc/101.conf", "hostname: box\nmemory: 64\nrootfs: local:101/x.raw,size=1G\n")
    told = wait_for(lambda: guest(second, 101), timeout=ROUNDS_SECONDS, what="the stopped container")
    assert told[:4] == ["0", "box", "stopped", "0"]
    assert told[9:11] == [str(1 << 30), "0"]
    first.run(["sh", "-c", CONTAINER])
    wait_for(lambda: guest(second, 101)[2] == "running", timeout=ROUNDS_SECONDS, what="the running container")
    wait_for(lambda: guest(second, 101)[6] != "U", timeout=ROUNDS_SECONDS, what="its load")
    told = guest(second, 101)
    assert int(told[0]) >= 0
    assert int(told[9]) > int(told[10]) > 0  # of the file system that its root lies on
    first.run(["lxc-stop", "-n", "101", "-P", "/var/lib/lxc", "--kill"])
    wait_for(lambda: guest(second, 101)[2] == "stopped", timeout=ROUNDS_SECONDS, what="the stopped container")


def guest(node: Node, vmid: int) -> list[str]:
    """What this node was told of a guest; nothing yet: an empty list."""
    lines = [line.partition(":") for line in node.read_file("/etc/pve/.rrd").splitlines()]
    values = {key: value.split(":") for key, _, value in lines}
    # The old format is told until there are files, and stays for a while
    return values.get(f"pve-vm-9.0/{vmid}") or values.get(f"pve2.3-vm/{vmid}") or []


OLD_CERTIFICATE = """
import datetime
from quorate.cluster.keys import certificates as certs
from quorate.node.host import Host
host = Host()
host.cfs.write(certs.node_certificate(host.node), certs.new_node_certificate(
    ca_pem=host.cfs.read(certs.CA_CERTIFICATE), ca_key_pem=host.cfs.read(certs.CA_KEY),
    key_pem=host.cfs.read(certs.node_key(host.node)), node=host.node, ip=host.local_ip(), domain=None,
    serial=77, now=datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=720)))
"""
"""Puts one in place that ends in some days."""


def test_a_certificate_is_renewed_by_the_daily_upkeep(pair: Lab) -> None:
    node = pair.nodes[0]
    assert node.run(["systemctl", "is-active", "pve-daily-update.timer"]).stdout.strip() == "active"
    node.run(["/opt/quorate/.venv/bin/python", "-c", OLD_CERTIFICATE])
    node.run(["pveproxy", "restart"])
    wait_for(lambda: served(node) == "serial=4D", timeout=ROUNDS_SECONDS, what="the old certificate served")
    node.run(["systemctl", "start", "pve-daily-update.service"])
    assert "renewing the certificate: it expires on" in node.journal("pve-daily-update")
    wait_for(lambda: served(node) not in ("", "serial=4D"), timeout=ROUNDS_SECONDS, what="a new one served")
    assert node.run(["pveupdate"]).stdout.startswith("leaving the certificate as it is: it is valid until")


def served(node: Node) -> str:
    """By the front, in openssl's words."""
    script = "openssl s_client -connect 127.0.0.1:8006 </dev/null 2>/dev/null | openssl x509 -noout -serial"
    return node.run(["sh", "-c", script], check=False).stdout.strip()


def test_backup_and_check_in_a_node(pair: Lab) -> None:
    first, second = pair.nodes
    first.write_file("/etc/pve/kept", "before")
    first.run(["pmxcfs-backup", "create"])
    first.write_file("/etc/pve/kept", "after")
    first.run(["pmxcfs-backup", "restore", "latest", "--path", "kept"])
    wait_for(lambda: second.read_file("/etc/pve/kept") == "before", timeout=20, what="the restored file")
    assert first.run(["pmxcfs-check"], check=False).returncode == 8
    first.run(["systemctl", "stop", "pve-cluster"])
    try:
        assert "clean" in first.run(["pmxcfs-check"], check=False).stdout
    finally:
        first.run(["systemctl", "start", "pve-cluster"])
    wait_for(lambda: first.read_file("/etc/pve/kept") == "before", timeout=30, what="the file system again")


def wait_storage(viewer, storage, status, reason=""):
    """Wait until ``viewer`` lists n2's storage with this status and reason."""

    def matches():
        argv = ["pvesh", "get", "/cluster/resources", "--type=storage", "--output-format=json"]
        entry = {row["id"]: row for row in json.loads(viewer.run(argv).stdout)}[f"storage/n2/{storage}"]
        return entry["status"] == status and reason in entry.get("reason", "")

    wait_for(matches, timeout=2 * ROUNDS_SECONDS, period=2, what=f"storage {storage} to be {status}")


def test_other_node_activates_a_new_storage_outside_the_sandbox(pair):
    n1, n2 = pair.nodes
    assert "read-only" in n2.run(["systemctl", "show", "-p", "ProtectHome", "pvestatd"]).stdout
    n1.run(["pvesm", "add", "dir", "fresh", "--path=/home/fresh", "--content=backup"])
    wait_storage(n1, "fresh", "available")
    assert n2.run(["ls", "/home/fresh"]).stdout == "dump\n"


@pytest.mark.long
def test_storage_is_inactive_with_a_reason_until_its_file_system_is_mounted(pair):
    n1, n2 = pair.nodes
    mount_btrfs(n2, "/mnt/first")
    n2.run(["sh", "-ec", "mkdir /mnt/late /mnt/tree; echo 'tmpfs /mnt/late tmpfs noauto' >> /etc/fstab"])
    n1.run(["pvesm", "add", "dir", "late", "--path=/mnt/late/pve", "--content=backup", "--nodes=n2"])
    n1.run(["pvesm", "add", "btrfs", "tree", "--path=/mnt/tree", "--content=images", "--nodes=n2"])
    reason = "'/mnt/late' is a mount point (in /etc/fstab) but is not mounted"
    wait_storage(n1, "late", "inactive", reason)
    wait_storage(n1, "tree", "inactive", "no btrfs file system is mounted")
    for command in (
        "pvesm status",
        "pvesm list late",
        "pvecm doctor",
        "pvesh get /nodes/n2/storage --output-format=json",
    ):
        assert reason in " ".join(n2.run(["sh", "-c", f"{command} 2>&1"], check=False).stdout.split())
    assert n2.run(["find", "/mnt/late", "/mnt/tree", "-mindepth", "1"]).stdout == ""

    n2.run(["sh", "-ec", "mount /mnt/late; mount --bind /mnt/first /mnt/tree"])
    for path in ("/mnt/late/pve/dump", "/mnt/tree/images"):
        wait_for(
            lambda path=path: n2.run(["test", "-d", path], check=False).returncode == 0,
            timeout=ROUNDS_SECONDS,
            what=path,
        )
    wait_storage(n1, "late", "available")
    wait_storage(n1, "tree", "available")


IN_SANDBOX = """
import os, time
from quorate.base.settings import Settings
from quorate.notify.detached import send_detached
from quorate.notify.event import Event, Severity
assert os.access("/sys/fs/cgroup", os.W_OK), "cannot balance cpusets"
event = Event("pool is full", "text", Severity.ERROR, time=time.time())
send_detached(Settings(), event, mailto=["a@example.org"], sandboxed=True)
while not os.path.exists("/tmp/mail"):
    time.sleep(0.1)
"""
MTA = "#!/bin/sh -e\nsetpriv --reuid=8 cat > /tmp/queued\nmv /tmp/queued /tmp/mail\n"
"""Changes its user, as Exim does."""


def test_sandbox_permits_mail_and_cpuset_changes(pair):
    node = pair.nodes[0]
    node.write_file("/usr/sbin/sendmail", MTA)
    node.run(["chmod", "+x", "/usr/sbin/sendmail"])
    node.write_file("/tmp/sandboxed.py", IN_SANDBOX)
    drop_ins = node.run(["systemctl", "show", "--value", "-p", "DropInPaths", "pvestatd"]).stdout.split()
    sandbox = "".join(map(node.read_file, drop_ins))
    assert "NoNewPrivileges=yes" in sandbox
    command = "ExecStart=/opt/quorate/.venv/bin/python /tmp/sandboxed.py"
    node.write_file("/run/systemd/system/sandboxed.service", f"{sandbox}[Service]\nType=oneshot\n{command}\n")
    node.run(["systemctl", "start", "sandboxed"])
    assert "Subject: pool is full" in node.read_file("/tmp/mail")


def test_nodes_publish_what_their_qemu_supports(pair):
    script = (
        "from quorate.guests.qemu.host.node_support import KEY, unsupported;"
        " from quorate.node.host import Host;"
        " values = Host().cfs.status_of_all(KEY); assert all(b'\"Haswell\"' in v for v in values.values());"
        " print(*sorted(unsupported({'machine': 'pc-q35-99.0'}, values)))"
    )
    names = [node.name for node in pair.nodes]
    wait_for(lambda: pair.nodes[0].python(script).split() == names, timeout=60, what="the QEMU versions")
