"""What is left behind goes once a day: files of killed writers, graphs of removed guests."""

import os

import pytest

from quorate.cli.daemons import pveupdate
from quorate.cluster.keys import nodefiles
from tests.unit.cluster.joinstand import NOW, Node

DAY = 86400


@pytest.fixture
def node(tmp_path):
    found = Node(tmp_path)
    (found.settings.mountpoint / "nodes/n2").mkdir(parents=True)
    nodefiles.generate_node_files(found.host)
    (found.settings.mountpoint / ".vmlist").write_text('{"ids": {"100": {"node": "n1", "type": "qemu"}}}')
    (found.settings.mountpoint / "nodes/n1").mkdir()
    (found.settings.mountpoint / "storage.cfg").write_text("dir: nas\n\tpath /mnt\n")
    return found


def make(path, age):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_bytes(b"x")
    os.utime(path, (NOW - age, NOW - age))
    return path


def test_files_of_killed_writers(node):
    mount = node.settings.mountpoint
    old = [
        make(mount / "user.cfg.tmp.4711", 2 * DAY),
        make(mount / "priv/authkey.key.tmp.99-1", 400 * DAY),
        make(mount / "nodes/n1/config.tmp.7", -900 * DAY),  # written with a clock that was ahead
    ]
    kept = [make(mount / "datacenter.cfg.tmp.12", 60), make(mount / "my.tmp", 400 * DAY)]
    assert pveupdate.update(node.host) == 0
    assert [path.exists() for path in old + kept] == [False, False, False, True, True]
    assert any("3 files in" in line for line in node.said.out)


def test_files_of_writers_whose_host_lost_its_power(node):
    """The key of Corosync may be in them. They are the host's own, so no quorum is needed."""
    (node.settings.mountpoint / "local").unlink()
    old = [
        make(node.settings.corosync_dir / "authkey.tmp.4711", 2 * DAY),
        make(node.settings.state_dir / ".pvecm_add.tmp.7/authkey", 2 * DAY),
        make(node.settings.at("/var/lib/pve-manager/migrations/100.outgoing.tmp.9"), 2 * DAY),
    ]
    kept = [make(node.settings.corosync_dir / "authkey", 400 * DAY)]
    assert pveupdate.update(node.host) == 0
    assert [path.exists() for path in old + kept] == [False, False, False, True]


GONE = (
    "pve-vm-9.0/101",
    "pve2-vm/101",
    "pve-node-9.0/n9",
    "pve-storage-9.0/n1/old",
    "pve-storage-9.0/n9/nas",
)
KNOWN = (
    *("pve-vm-9.0/100", "pve2-vm/100", "pve-node-9.0/n1", "pve2-node/n2"),
    *("pve-storage-9.0/n1/nas", "pve-storage-9.0/n2/local", "other/101"),
)


def test_graphs_of_what_is_gone(node):
    graphs = node.settings.rrd_dir
    gone, known = ([make(graphs / name, 31 * DAY) for name in names] for names in (GONE, KNOWN))
    fresh = make(graphs / "pve-vm-9.0/102", 29 * DAY)
    (node.settings.mountpoint / "local").unlink()  # no quorum: the list of guests may be old
    pveupdate.update(node.host)
    assert all(path.exists() for path in gone)
    (node.settings.mountpoint / "local").symlink_to("nodes/n2")
    assert pveupdate.update(node.host) == 0
    assert not any(path.exists() for path in gone)
    assert all(path.exists() for path in [*known, fresh])
