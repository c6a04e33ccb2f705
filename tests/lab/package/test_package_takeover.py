"""Installed on the hosts of an existing Proxmox VE cluster, the package takes their data as they are."""

from __future__ import annotations

import secrets
import shutil
import sqlite3
import subprocess
from collections.abc import Mapping
from pathlib import Path

import pytest

from lab import Node, wait_for
from lab.building.package import ensure_package
from lab.cluster import wait_writable
from lab.handmade import wait_quorate
from lab.roots.plain import ensure_plain_root
from tests.lab.conftest import Laboratories
from tests.lab.package.support_package import SEEN, install

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

DATA = "/srv/data"
MEMBER = """  node {{
    name: n{0}
    nodeid: {0}
    quorum_votes: 1
    ring0_addr: 10.77.0.{0}
  }}
"""
COROSYNC_CONF = f"""logging {{
  debug: off
  to_syslog: yes
}}

nodelist {{
{MEMBER.format(1)}{MEMBER.format(2)}}}

quorum {{
  provider: corosync_votequorum
}}

totem {{
  cluster_name: old
  config_version: 2
  interface {{
    linknumber: 0
  }}
  ip_version: ipv4-6
  link_mode: passive
  secauth: on
  version: 2
}}

"""
TABLE = """CREATE TABLE tree (
  inode INTEGER PRIMARY KEY NOT NULL,
  parent INTEGER NOT NULL CHECK(typeof(parent)=='integer'),
  version INTEGER NOT NULL CHECK(typeof(version)=='integer'),
  writer INTEGER NOT NULL CHECK(typeof(writer)=='integer'),
  mtime INTEGER NOT NULL CHECK(typeof(mtime)=='integer'),
  type INTEGER NOT NULL CHECK(typeof(type)=='integer'),
  name TEXT NOT NULL,
  data BLOB)"""
CONTAINER = "Would not work:\n  container 101 (db)\n"
DIRECTORY, FILE = 4, 8
WRITTEN = 1_750_000_000
ISSUER = "/CN=Proxmox Virtual Environment/OU=0d9e2f7c-51f5-4b9c-8a44-f7b1a8f5f0a7/O=PVE Cluster Manager CA"
FILES = {
    "corosync.conf": COROSYNC_CONF,
    "datacenter.cfg": "keyboard: de\nan-option-of-tomorrow: 1\n",
    "storage.cfg": "dir: local\n\tpath /var/lib/vz\n\tcontent iso,vztmpl,backup\n\n",
    "user.cfg": "user:root@pam:1:0:::admin@example.org::\nuser:eve@pve:1:0:Eve::::\n\n\n\n\n",
    "firewall/cluster.fw": "[OPTIONS]\n\nenable: 0\n",
    "nodes/n1/qemu-server/100.conf": "#first\ncores: 2\nmemory: 512\nname: web\n",
    "nodes/n2/lxc/101.conf": "arch: amd64\nhostname: db\nmemory: 512\n",
}


def test_two_hosts_are_still_the_members_of_their_cluster(laboratories: Laboratories, tmp_path: Path) -> None:
    package = ensure_package()
    tmp_path.chmod(0o755)
    files = {**FILES, **authority(tmp_path)}
    write_database(tmp_path, files)
    (tmp_path / "corosync.conf").write_text(COROSYNC_CONF)
    (tmp_path / "authkey").write_bytes(secrets.token_bytes(256))
    seen = {str(package.parent): SEEN, str(tmp_path): DATA}
    with laboratories.lab(nodes=2, root=ensure_plain_root(), seen=seen) as lab:
        install(lab.nodes, "corosync")
        for node in lab.nodes:
            node.systemctl("stop", "corosync")
            node.run(["mkdir", "-m", "750", "/var/lib/pve-cluster"])
            node.run(["sh", "-c", f"install -m 600 {DATA}/config.db* /var/lib/pve-cluster"])
            node.run(["install", "-m", "644", f"{DATA}/corosync.conf", "/etc/corosync"])
            node.run(["install", "-m", "400", f"{DATA}/authkey", "/etc/corosync"])
        assert_check_runs_without_installing(lab.node("n2"), f"{SEEN}/{package.name}")
        for output in install(lab.nodes, f"{SEEN}/{package.name}"):
            assert "'quorate-setup check' lists" in output
        wait_quorate(lab.nodes)
        for node in lab.nodes:
            wait_writable(node)
            assert {path: node.read_file(f"/etc/pve/{path}") for path in files} == files
            assert node.read_file("/etc/corosync/corosync.conf") == COROSYNC_CONF
            answers = ["curl", "--silent", "--fail", "--cacert", "/etc/pve/pve-root-ca.pem"]
            answers += ["--output", "/dev/null", f"https://{node.address()}:8006/"]
            wait_for(
                lambda node=node, answers=answers: node.run(answers, check=False).returncode == 0,  # type: ignore[misc]
                timeout=60,
                what=f"{node.name} to serve with a certificate of the cluster's own CA",
            )
        assert CONTAINER in lab.node("n2").run(["quorate-setup", "check"], check=False).stdout


def assert_check_runs_without_installing(node: Node, package: str) -> None:
    """As in the guide. A plain directory stands in for the file system of Proxmox VE's daemon."""
    install([node], "python3")
    path = "nodes/n2/lxc/101.conf"
    node.run(["mkdir", "-p", "/etc/pve/nodes/n2/lxc"])
    node.write_file(f"/etc/pve/{path}", FILES[path])
    database = ["sh", "-c", "sha256sum /var/lib/pve-cluster/*"]
    before = node.run(database).stdout
    node.run(["dpkg-deb", "--extract", package, "unpacked"], timeout=300)
    done = node.run(["unpacked/usr/lib/quorate/check"], check=False, timeout=300)
    assert (done.returncode, done.stderr) == (1, "")
    assert "for QEMU 7.2" in done.stdout
    assert CONTAINER in done.stdout
    assert node.run(database).stdout == before
    node.run(["rm", "-r", "/etc/pve"])


def authority(scratch: Path) -> dict[str, str]:
    """The cluster's CA."""
    key, certificate = scratch / "ca.key", scratch / "ca.pem"
    made = ["openssl", "req", "-x509", "-newkey", "rsa:2048", "-nodes", "-days", "3650", "-subj", ISSUER]
    subprocess.run([*made, "-keyout", key, "-out", certificate], check=True, capture_output=True)
    return {"pve-root-ca.pem": certificate.read_text(), "priv/pve-root-ca.key": key.read_text()}


def write_database(place: Path, files: Mapping[str, str]) -> None:
    """As after a power failure: the last changes are in the log alone."""
    working = place / "working"
    working.mkdir()
    with sqlite3.connect(working / "config.db", isolation_level=None) as database:
        database.execute("PRAGMA journal_mode=WAL")
        database.execute("PRAGMA wal_autocheckpoint=0")
        database.execute(TABLE)
        inodes = {"": 0}
        version = 1

        def add(path: str, kind: int, data: bytes | None) -> None:
            nonlocal version
            directory, _, name = path.rpartition("/")
            if directory not in inodes:
                add(directory, DIRECTORY, None)
            version += 1
            inodes[path] = version
            row = (version, inodes[directory], version, 1, WRITTEN, kind, name, data)
            database.execute("INSERT INTO tree VALUES (?, ?, ?, ?, ?, ?, ?, ?)", row)

        for path, text in files.items():
            add(path, FILE, text.encode())
        root = (0, 0, version, 1, WRITTEN, FILE, "__version__", None)
        database.execute("INSERT INTO tree VALUES (?, ?, ?, ?, ?, ?, ?, ?)", root)
        for name in ("config.db", "config.db-wal"):
            shutil.copyfile(working / name, place / name)
    database.close()
