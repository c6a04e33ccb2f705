"""Hosts of Debian 12 and 13 share a cluster: other versions of Corosync, Python and the libraries."""

from __future__ import annotations

from pathlib import Path

import pytest

from lab import Node
from lab.building.package import ensure_package
from lab.cluster import form_cluster, wait_api
from lab.guests.debian_container import ensure_debian_template
from lab.roots.plain import ensure_plain_root
from tests.lab.cluster.support_pvecm import assert_login_works
from tests.lab.conftest import Laboratories
from tests.lab.containers.support_running_containers import Ct, prepare_node, upload_template
from tests.lab.package.support_package import SEEN, install, page

DATABASE = "/var/lib/pve-cluster/config.db"
OLDER_PYTHON = "/usr/lib/quorate/lib/python3.11"
CONTAINER_PACKAGES = ("python3", "qemu-utils", "lxc", "lxcfs", "uidmap", "apparmor", "e2fsprogs", "zstd")

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]


def test_a_cluster_of_both_releases(laboratories: Laboratories) -> None:
    older, newer = ensure_package("bookworm"), ensure_package("trixie")
    hosts = laboratories.lab(
        nodes=3,
        root=ensure_plain_root("bookworm"),
        roots={"n3": ensure_plain_root("trixie", ())},
        seen={str(older.parent): f"{SEEN}/12", str(newer.parent): f"{SEEN}/13"},
    )
    with hosts as lab:
        install(lab.nodes[:2], f"{SEEN}/12/{older.name}")
        bring_data(*lab.nodes[1:])
        install(lab.nodes[2:], f"{SEEN}/13/{newer.name}")
        assert lab.nodes[2].read_file("/etc/pve/before") == "text"
        assert lab.nodes[2].run(["ls", "/usr/lib/quorate/lib"]).stdout == "python3.13\n"
        for node in lab.nodes:
            wait_api(node)
            assert "<html" in page(lab, node)
        form_cluster(lab)
        versions = {node.run(["corosync", "-v"]).stdout.splitlines()[0] for node in lab.nodes}
        assert len(versions) == 2
        assert_login_works(*lab.nodes)


def test_containers_run_on_debian_13(laboratories: Laboratories) -> None:
    """LXC 6 and Python 3.13, from the package."""
    package, root = ensure_package("trixie"), ensure_plain_root("trixie", ())
    with laboratories.lab(nodes=1, root=root, seen={str(package.parent): SEEN}) as lab:
        node = lab.node("n1")
        install([node], " ".join([f"{SEEN}/{package.name}", *CONTAINER_PACKAGES]))
        assert node.run(["lxc-start", "--version"]).stdout.startswith("6.")
        prepare_node(node)
        upload_template(node, ensure_debian_template(), debian := "local:vztmpl/debian.tar.zst")

        ct = Ct(node, 100)
        nic = "name=eth0,bridge=vmbr0,ip=10.9.0.100/24"
        ct.create("--net0", nic, "--features", "nesting=1", template=debian, rootfs="local:1").pct("start")
        ct.wait(lambda: ct.sh("systemctl is-active ssh", check=False) == "active", "its boot")
        node.run(["ping", "-c1", "-W10", "10.9.0.100"])
        assert node.run(["/usr/sbin/pct", "exec", "100", "--", "hostname"]).stdout == "CT100\n"
        ct.pct("set", "--mp0", "local:0.01,mp=/data", "--dev0", "/dev/net/tun")
        before = ct.init()
        ct.sh("test -c /dev/net/tun; touch /data/kept")
        ct.sh("reboot", check=False)
        ct.wait(lambda: ct.init() not in ("", before), "the reboot")
        ct.sh("test -e /data/kept")
        ct.pct("shutdown")

        privileged = Ct(node, 101).create("--unprivileged", "0", "--start", "1")
        assert privileged.sh("cat /proc/1/uid_map").split()[:2] == ["0", "0"]
        privileged.pct("stop")
        assert ct.leftovers() == privileged.leftovers() == []


def bring_data(old: Node, new: Node) -> None:
    """Give ``new`` what an upgrade of Debian 12 leaves: data (those of ``old``), and what the older Python
    compiled."""
    old.write_file("/etc/pve/before", "text")
    old.systemctl("stop", "pve-cluster")
    data = old.run(["base64", DATABASE]).stdout
    old.systemctl("start", "pve-cluster")
    new.run(["mkdir", "-p", "-m", "750", str(Path(DATABASE).parent), OLDER_PYTHON])
    new.run(["sh", "-c", f"umask 77; base64 -d > {DATABASE}; touch {OLDER_PYTHON}/compiled"], input=data)
