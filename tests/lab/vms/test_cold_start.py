"""A storage that nodes share, and real VMs after a power failure: nodes come back in any order, or never."""

from __future__ import annotations

import json
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import pytest

from lab import Lab, Node, wait_for
from lab.cluster import wait_api
from lab.storage.shared import share
from tests.lab.cluster.support_network import outside, proxmoxer_of
from tests.lab.conftest import Laboratories

pytestmark = [
    pytest.mark.timeout(600),
    # the certificates are the cluster's own
    pytest.mark.filterwarnings("ignore::urllib3.exceptions.InsecureRequestWarning"),
]

START_SECONDS = 120.0
ADD = ["add", "dir", "shared", "--path=/mnt/shared", "--shared=1", "--is_mountpoint=yes", "--content=images"]
LOST = "local:103/vm-103-disk-0.raw"


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """What the nodes share at /mnt/shared."""
    return tmp_path_factory.mktemp("shared")


@pytest.fixture(scope="module")
def lab(laboratories: Laboratories) -> Iterator[Lab]:
    """Guests that ignore the power button: they have no system, and need nearly no processor."""
    with laboratories.cluster() as made:
        n1, n2, n3 = made.nodes
        for node, vmid, options in (
            (n1, 101, "--onboot 1 --startup order=2,down=1 --scsi0 local:0.01"),
            (n1, 102, "--onboot 1 --startup order=1,up=1,down=1"),
            (n1, 103, "--onboot 1 --startup order=1,up=0 --scsi0 local:0.001"),
            (n1, 104, "--onboot 0"),
            (n2, 105, "--onboot 1"),
            (n3, 106, "--onboot 1 --startup down=1"),
        ):
            create(node, vmid, options)
        n1.run(["rm", n1.run(["pvesm", "path", LOST]).stdout.strip()])
        wait_api(n1)
        wait_api(n2)
        yield made


def create(node: Node, vmid: int, options: str) -> None:
    node.run(f"qm create {vmid} --memory 16 --kvm 0 --vga none {options}".split())


def running(node: Node) -> set[int]:
    """The VMs that have a QEMU."""
    listed = (line.split() for line in node.run(["qm", "list"]).stdout.splitlines()[1:])
    return {int(words[0]) for words in listed if "running" in words}


def log_of(node: Node) -> list[str]:
    """What the start and the end of guests said since the node was switched on."""
    asked = ["journalctl", "-b", "-u", "pve-guests", "-o", "cat"]
    return node.run(asked, check=False).stdout.splitlines()  # there is none at first


def wait_started(node: Node) -> None:
    wait_for(
        partial(node.is_active, "pve-guests"),
        timeout=START_SECONDS,
        what=f"{node.name} to have started its guests",
        seen=lambda: "\n".join(log_of(node)),
    )


def test_disks_made_on_all_nodes_at_once(lab: Lab, directory: Path) -> None:
    """On a shared storage none gets the other's name; where nothing is mounted nothing is written."""
    n1, n2, _ = lab.nodes
    refused = n1.run(["pvesm", *ADD], check=False)
    assert "expected to be a mount point but is not mounted: '/mnt/shared'" in refused.stderr
    share(directory, lab.nodes[:2], "/mnt/shared")
    n1.run(["pvesm", *ADD])
    make = ["sh", "-ec", "for n in 1 2 3 4; do pvesm alloc shared 106 '' 1M; done"]
    with ExitStack() as stack:
        makers = [stack.enter_context(node.start_process(make)) for node in (n1, n2) * 2]
        assert [maker.wait() for maker in makers] == [0] * 4
    names = {path.name for path in (directory / "images/106").iterdir()}
    assert names == {f"vm-106-disk-{number}.raw" for number in range(16)}
    refused = lab.nodes[2].run(["pvesm", "alloc", "shared", "106", "", "1M"], check=False)
    assert "is not mounted: '/mnt/shared'" in refused.stderr


def test_a_disk_of_another_node(lab: Lab) -> None:
    """Its name has a slash, and so has its URL."""

    def use() -> None:
        content = proxmoxer_of(lab.nodes[0]).nodes("n2").storage("local").content
        volid = content.post(vmid=105, filename="vm-105-more.qcow2", size="1M")
        assert (volid, content(volid).get()["size"]) == ("local:105/vm-105-more.qcow2", 1 << 20)
        assert volid in [volume["volid"] for volume in content.get(vmid=105)]
        assert content(volid).delete(delay=30) is None
        assert content.get(vmid=105) == []

    outside(lab, use)


def test_a_disk_moves_under_a_running_vm(lab: Lab) -> None:
    n1 = lab.nodes[0]
    n1.run(["qm", "start", "101"])
    n1.run(["qm", "disk", "move", "101", "scsi0", "local", "--format", "qcow2", "--delete", "1"])
    assert "\nscsi0: local:101/vm-101-disk-1.qcow2," in n1.run(["qm", "config", "101"]).stdout
    files = n1.run(["sh", "-c", "readlink /proc/$(cat /run/qemu-server/101.pid)/fd/*"]).stdout
    assert {line for line in files.splitlines() if "/images/" in line} == {
        "/var/lib/vz/images/101/vm-101-disk-1.qcow2"
    }


def test_a_node_comes_first_its_storage_late_and_another_node_never(
    lab: Lab, directory: Path, allow_warnings: Callable[[str], None]
) -> None:
    allow_warnings("end task UPID:n1:.*:qmstart:10[37]:")
    n1, n2, n3 = lab.nodes
    create(n1, 107, "--onboot 1 --scsi0 shared:0.001")
    for node in lab.nodes:
        node.power_cut()
    n3.power_on()
    assert "waiting for quorum ..." in log_of(n3)
    assert running(n3) == set()

    n1.power_on(wait=False)
    waiting = "waiting for storage: shared"
    wait_for(lambda: waiting in log_of(n1), timeout=START_SECONDS, what="n1 to miss the storage")
    assert running(n1) == {101, 102}
    share(directory, [n1], "/mnt/shared")
    for node in (n1, n3):
        wait_started(node)
    assert (running(n1), running(n3)) == ({101, 102, 107}, {106})
    started = [line for line in log_of(n1) if line.startswith("Starting VM") and "failed" not in line]
    assert started == [f"Starting VM {vmid}" for vmid in (102, 103, 101, 107, 107)]
    assert "WARN: 1 of the guests did not start: VM 103" in log_of(n1)
    asked = ["pvesh", "get", "/nodes/n1/tasks", "--typefilter", "startall", "--output-format", "json"]
    assert json.loads(n1.run(asked).stdout)[0]["status"] == "WARNINGS: 1"
    assert not n2.is_on
    n1.run(["qm", "stop", "107"])
    n1.run(["qm", "destroy", "107"])


def test_guests_end_in_reverse_before_their_node_does(
    lab: Lab, allow_warnings: Callable[[str], None]
) -> None:
    allow_warnings("end task UPID:n1:.*:qmstart:103:")
    n1 = lab.nodes[0]
    n1.run(["pvesh", "create", "/nodes/n1/startall"], timeout=START_SECONDS)
    n1.power_off()
    n1.power_on()
    wait_started(n1)
    ended = n1.journal("pve-guests-stop", "-b", "-1", "-o", "cat").splitlines()
    ended = [line for line in ended if line.startswith("Stopping VM")]
    assert ended == ["Stopping VM 101 (timeout = 1 seconds)", "Stopping VM 102 (timeout = 1 seconds)"]
    assert running(n1) == {101, 102}


@pytest.mark.long
def test_nodes_come_back_in_another_order(lab: Lab, allow_warnings: Callable[[str], None]) -> None:
    """First the one that was away, alone; then with one other; the last one long after them."""
    allow_warnings("end task UPID:n1:.*:qmstart:103:")
    n1, n2, n3 = lab.nodes
    for node in (n1, n3):
        node.power_cut()
    n2.power_on()
    assert "waiting for quorum ..." in log_of(n2)
    assert running(n2) == set()
    for node, guests in ((n1, {101, 102}), (n3, {106})):
        node.power_on()
        wait_started(node)
        assert running(node) == guests
    assert running(n2) == {105}
