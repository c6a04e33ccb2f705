"""A node that mounts a complete copy of a shared storage does not see the beacon of the guest's node."""

import shutil
from types import SimpleNamespace

import pytest

from quorate.base.settings import Settings
from quorate.config.storage import parse_storages
from quorate.storage.identity import records
from quorate.storage.identity.beacons import MAX_AGE, PERIOD, Beacons
from quorate.storage.identity.records import Identity
from quorate.storage.names import StorageError

STORAGE = parse_storages("dir: data\n path /data\n shared 1\n")["data"]


class Cluster:
    """Guest 100 is on n1, and n2 mounts the same directory."""

    def __init__(self, root):
        self.root, self.data, self.now, self.status = root, root / "n1/data", 1e9, {}
        self.is_online = True
        self.data.mkdir(parents=True)
        (root / "n2").symlink_to("n1")

    def check(self, node, *, renew=True):
        cfs = SimpleNamespace(
            guests_fresh=lambda: {100: SimpleNamespace(node="n1")},
            members=lambda: SimpleNamespace(nodes={"n1": SimpleNamespace(online=self.is_online)}),
            status_get=lambda key, owner: self.status.get((owner, key)),
            status_set=lambda key, value: self.status.update({(node, key): value}),
        )
        clock = SimpleNamespace(now=lambda: self.now)
        host = SimpleNamespace(node=node, cfs=cfs, clock=clock, settings=Settings(self.root / node))
        Beacons("data", STORAGE, host).check(100, renew=renew)


def test_copy_is_refused_once_the_beacon_is_renewed(tmp_path):
    cluster = Cluster(tmp_path)
    cluster.check("n1")
    shutil.copytree(cluster.data, tmp_path / "n3/data")
    cluster.now += PERIOD
    cluster.check("n1")
    cluster.check("n2")
    with pytest.raises(StorageError, match="'n3' does not see the same storage 'data' as node 'n1'"):
        cluster.check("n3")
    cluster.now += MAX_AGE + PERIOD
    cluster.check("n3")


def test_last_beacon_of_a_dead_node_expires_only_for_ha(tmp_path):
    cluster = Cluster(tmp_path)
    shutil.copytree(cluster.data, tmp_path / "n3/data")
    cluster.check("n1")
    cluster.now += 10 * MAX_AGE
    cluster.check("n3", renew=False)
    cluster.is_online = False
    cluster.check("n3")
    cluster.check("n2", renew=False)
    with pytest.raises(StorageError, match="does not see the same storage"):
        cluster.check("n3", renew=False)


def test_beacon_counts_until_its_node_has_another_identity(tmp_path, monkeypatch):
    """Each node has its own identity for a directory, and ``pvesm accept`` replaces all of them."""
    cluster, identities = Cluster(tmp_path), {"n1": Identity("a"), "n3": Identity("b")}
    monkeypatch.setattr(records, "read", lambda settings, node, *storage: identities[node])
    shutil.copytree(cluster.data, tmp_path / "n3/data")
    cluster.check("n1")
    cluster.is_online = False
    with pytest.raises(StorageError, match=r"does not see the same storage.*pvesm accept data"):
        cluster.check("n3", renew=False)
    identities = dict.fromkeys(identities, Identity("c"))
    cluster.check("n3", renew=False)


def test_only_two_beacons_remain_also_after_reboots(tmp_path):
    cluster = Cluster(tmp_path)
    for _ in range(5):
        cluster.now += PERIOD
        cluster.status.clear()
        cluster.check("n2")
        cluster.check("n1")
        cluster.check("n2")
    assert len(list(cluster.data.iterdir())) == 2


def test_beacon_that_cannot_be_created_is_withdrawn(tmp_path):
    cluster = Cluster(tmp_path)
    cluster.check("n1")
    shutil.rmtree(cluster.data)
    cluster.check("n1")
    cluster.check("n2")
