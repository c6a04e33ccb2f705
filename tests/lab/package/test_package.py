"""The Debian package on plain hosts: from `apt install` to a cluster, and what a removal leaves."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from lab import Lab, Node
from lab.building.package import ensure_package
from lab.cluster import form_cluster, wait_api, wait_writable
from lab.handmade import is_quorate, wait_quorate
from lab.roots.plain import ensure_plain_root
from tests.lab.cluster.support_pvecm import assert_login_works
from tests.lab.conftest import Laboratories
from tests.lab.package.support_package import SEEN, apt, install, next_version, page
from tests.lab.package.support_upgrade import Clients
from tests.lab.vms.support_counting import create, running_on

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

MACHINE_SECONDS = 240.0
NEWER = "/srv/newer"
DATABASE = "/var/lib/pve-cluster/config.db"
MOST_EXPOSED = {
    "pve-cluster": 4.6,
    "pve-daily-update": 3.5,
    "pveproxy": 2.4,
    "pvestatd": 4.2,
    "qmeventd": 2.5,
}
"""Figures of `systemd-analyze security`, 0 to 10. pvedaemon starts VMs, which would inherit limits."""


@pytest.fixture(scope="module")
def package() -> Path:
    return ensure_package()


@pytest.fixture(scope="module")
def newer(package: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    place = tmp_path_factory.mktemp("newer")
    place.chmod(0o755)
    return next_version(package, place)


@pytest.fixture(scope="module")
def lab(laboratories: Laboratories, package: Path, newer: Path) -> Iterator[Lab]:
    seen = {str(package.parent): SEEN, str(newer.parent): NEWER}
    with laboratories.lab(nodes=3, root=ensure_plain_root(), seen=seen) as made:
        yield made


def test_three_plain_hosts_become_a_cluster(lab: Lab, package: Path) -> None:
    started = time.monotonic()
    told = install(lab.nodes, f"{SEEN}/{package.name}")
    installed = time.monotonic()
    for node, text in zip(lab.nodes, told, strict=True):
        assert f"'/etc/hosts' now says {node.address()}" in text
        assert node.failed_units() == []
        wait_api(node)
        assert "<html" in page(lab, node)
    form_cluster(lab)
    print(
        f"apt install on three hosts: {installed - started:.0f} s;"
        f" from there to a quorate cluster: {time.monotonic() - installed:.0f} s"
    )
    assert_login_works(*lab.nodes)


def test_services_are_confined(lab: Lab) -> None:
    told = [
        lab.nodes[0].run(["systemd-analyze", "security", f"{unit}.service"]).stdout for unit in MOST_EXPOSED
    ]
    figures = [float(re.findall(r"Overall exposure level .*?: ([\d.]+)", text)[0]) for text in told]
    found = dict(zip(MOST_EXPOSED, figures, strict=True))
    assert {unit: figure for unit, figure in found.items() if figure > MOST_EXPOSED[unit]} == {}
    lab.nodes[0].systemctl("start", "pve-daily-update")  # the others run


def test_a_vm_runs_on_them_and_moves(lab: Lab) -> None:
    source, target = lab.nodes[:2]
    install([source, target], "qemu-system-x86 qemu-utils")
    guest = create(lab, 100, disk="local:0.0625")
    source.run(["qm", "start", "100"], timeout=MACHINE_SECONDS)
    guest.wait_until_it_counts()
    move = ["qm", "migrate", "100", target.name, "--online", "--with-local-disks"]
    assert "migration finished successfully" in source.run(move, timeout=MACHINE_SECONDS).stdout
    guest.wait_until_it_counts()
    guest.take(source, target)
    guest.check()
    assert running_on(lab, 100) == [target.name]


def test_the_next_version_replaces_this_one(lab: Lab, newer: Path) -> None:
    """Corosync and VMs go on; the API's services take new workers; the others start anew."""
    going_on = ("corosync", "pvedaemon", "pveproxy")
    restarted = ("pve-cluster", "pvestatd", "qmeventd")
    with Clients(lab.nodes) as clients:
        for node in lab.nodes:
            before, machines = processes(node, *going_on, *restarted), qemus(node)
            workers = {unit: children(node, before[unit]) for unit in going_on[1:]}
            with clients.upgrading(node):
                told = apt(node, f"install {NEWER}/{newer.name}")
                wait_api(node)
                wait_writable(node)
            after = processes(node, *going_on, *restarted)
            assert {unit: after[unit] == before[unit] for unit in after} == {
                **dict.fromkeys(going_on, True),
                **dict.fromkeys(restarted, False),
            }, told
            assert all(children(node, after[unit]) - workers[unit] for unit in workers)
            assert qemus(node) == machines
            assert node.failed_units() == []
            assert all(is_quorate(each) for each in lab.nodes)
    assert_login_works(*lab.nodes)


def processes(node: Node, *units: str) -> dict[str, str]:
    """Their main ones."""
    return {
        unit: node.systemctl("show", "--property=MainPID", "--value", f"{unit}.service").strip()
        for unit in units
    }


def children(node: Node, pid: str) -> set[str]:
    return set(node.run(["ps", "-o", "pid=", "--ppid", pid], check=False).stdout.split())


def qemus(node: Node) -> set[str]:
    return set(
        node.run(["sh", "-c", "cat /var/run/qemu-server/*.pid 2>/dev/null"], check=False).stdout.split()
    )


def test_what_removing_leaves_and_purging_asks(lab: Lab, package: Path) -> None:
    n1, n3 = lab.node("n1"), lab.node("n3")
    n1.write_file("/etc/pve/before", "text")
    keys = n3.read_file("/root/.ssh/authorized_keys")
    apt(n3, "remove quorate")
    assert n3.run(["mountpoint", "-q", "/etc/pve"], check=False).returncode != 0
    assert not exists(n3, "/usr/lib/quorate")
    assert n3.read_file("/root/.ssh/authorized_keys") == keys  # nobody is locked out
    n1.write_file("/etc/pve/meanwhile", "text")
    apt(n3, "purge quorate")
    assert exists(n3, DATABASE)  # nobody said yes
    install([n3], f"{SEEN}/{package.name}")
    wait_quorate(lab.nodes)
    wait_writable(n3)
    assert n3.read_file("/etc/pve/before") == n3.read_file("/etc/pve/meanwhile") == "text"
    n3.run(["debconf-set-selections"], input="quorate quorate/remove-data boolean true\n")
    apt(n3, "purge quorate")
    left = ("/var/lib/pve-cluster", "/etc/corosync/corosync.conf", "/etc/corosync/authkey", "/etc/pve")
    assert [path for path in left if exists(n3, path)] == []


def exists(node: Node, path: str) -> bool:
    return node.run(["test", "-e", path], check=False).returncode == 0
