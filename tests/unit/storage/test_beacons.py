"""A node that mounts a complete copy of a shared storage does not see the beacon of the guest's node."""

import shutil
from types import SimpleNamespace

import pytest

from quorate.base.settings import Settings
from quorate.config.storage import parse_storages
from quorate.storage.identity.beacons import MAX_AGE, PERIOD, Beacons
from quorate.storage.names import StorageError

STORAGE = parse_storages("dir: data\n path /data\n shared 1\n")["data"]


class Cluster:
    """Guest 100 is on n1, and n2 mounts the same directory."""

    def __init__(self, root):
        self.root, self.data, self.now, self.status = root, root / "n1/data", 1e9, {}
        self.data.mkdir(parents=True)
        (root / "n2").symlink_to("n1")

    def check(self, node):
        cfs = SimpleNamespace(
            guests_fresh=lambda: {100: SimpleNamespace(node="n1")},
            status_get=lambda key, owner: self.status.get((owner, key)),
            status_set=lambda key, value: self.status.update({(node, key): value}),
        )
        clock = SimpleNamespace(now=lambda: self.now)
        host = SimpleNamespace(node=node, cfs=cfs, clock=clock, settings=Settings(self.root / node))
        Beacons("data", STORAGE, host).check(100)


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
