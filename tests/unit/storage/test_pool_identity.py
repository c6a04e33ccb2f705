"""A storage keeps to its volume group or ZFS pool, whatever else appears under that name."""

import json
import re

import pytest

from quorate.base.process.commands import Result
from quorate.base.settings import Settings
from quorate.node.host import Host
from quorate.storage.backends.lvm import group, report
from quorate.storage.backends.pool_identity import LOCAL_DIRECTORY, WrongPoolError, forget_pool
from quorate.storage.backends.zfs import pool
from quorate.storage.names import StorageError
from quorate.storage.readiness import find_outages
from quorate.storage.storages import Storages

CONFIG = "lvm: own\n\tvgname vg\n\nlvm: san\n\tvgname vg\n\tshared 1\n\nzfspool: zz\n\tpool tank\n"


class Node:
    def __init__(self, root):
        self.host = Host(settings=Settings(root), node="n1")
        self.storages = Storages(self.host)
        self.id, self.volumes, self.health = "1", 1, "-"
        self.read_only = {"zpool": "off", "zfs": "off\tdefault"}

    def run_tool(self, argv, what, **_):
        if argv[0] in ("vgs", "lvs"):
            row = {"vg_uuid": self.id, "pv_name": "/dev/sdx"}
            row |= {"vg_attr": f"wz-{self.health}n-", "lv_count": str(self.volumes)}
            row |= {"lv_name": "vm-100-disk-0", "lv_size": "1", "lv_attr": f"-wi-----{self.health}-"}
            return Result(0, json.dumps({"report": [{"vg": [row]}]}))
        return Result(0, {"guid": self.id, "readonly": self.read_only[argv[0]]}[argv[-2]] + "\n")

    def refusal(self, name):
        """Return the identity that the storage expects."""
        with pytest.raises(WrongPoolError) as caught:
            self.storages.activate(name)
        return re.search(r"instead of (\w+)", str(caught.value))[1]


@pytest.fixture
def node(tmp_path, monkeypatch):
    for directory in ("etc/pve/nodes/n1", "proc/spl/kstat/zfs/tank"):
        (tmp_path / directory).mkdir(parents=True)
    (tmp_path / "etc/pve/local").symlink_to("nodes/n1")
    (tmp_path / "etc/pve/storage.cfg").write_text(CONFIG)
    (tmp_path / "proc/spl/kstat/zfs/tank/state").write_text("ONLINE\n")
    node = Node(tmp_path)
    monkeypatch.setattr(group, "PRESENCE_SECONDS", 0)
    monkeypatch.setattr(group, "_last_seen", {})
    for module in (report, pool):
        monkeypatch.setattr(module, "run_tool", node.run_tool)
    return node


@pytest.mark.parametrize("name", ["own", "san", "zz"])
def test_replacement_is_refused_until_it_is_accepted(node, name):
    node.storages.activate(name)
    for former, node.id in ("12", "21"):
        assert node.refusal(name) == former
        node.storages.driver(name).accept_identity()
        node.storages.activate(name)


@pytest.mark.parametrize("name", ["own", "san", "zz"])
def test_removed_storage_leaves_no_record(node, name):
    node.storages.activate(name)
    node.storages.driver(name).on_remove()
    node.id = "2"
    node.storages.activate(name)


def test_group_created_on_request_is_accepted_only_by_unshared_storages(node):
    for name in ("own", "san", "zz"):
        node.storages.activate(name)
    node.id = "2"
    forget_pool(node.host, "lvm/vg")
    node.storages.activate("own")
    assert node.refusal("san") == node.refusal("zz")


def test_empty_namesake_does_not_become_the_clusters_reference(node):
    for node.id, node.volumes in (("local", 0), ("shared", 1)):
        node.storages.activate("san")
    node.id, node.volumes = "local", 0
    assert node.refusal("san") == "shared"


def test_damaged_record_is_not_taken_for_a_match(node):
    node.storages.activate("own")
    (node.host.settings.at(LOCAL_DIRECTORY) / "own.json").write_text("[]")
    with pytest.raises(StorageError, match="pvesm accept own"):
        node.storages.activate("own")


def test_volume_on_a_late_disk_of_its_group_is_waited_for(node):
    assert find_outages(node.host, ["san:vm-100-disk-0"]) == []
    node.health = "p"
    assert "disk that is missing" in find_outages(node.host, ["san:vm-100-disk-0"])[0].reason


@pytest.mark.parametrize(("tool", "reply"), [("zpool", "on"), ("zfs", "on\tinherited from tank")])
def test_read_only_zfs_is_refused(node, tool, reply):
    node.read_only["zfs"] = "on\ttemporary"
    node.storages.driver("zz").check_writable()
    node.read_only[tool] = reply
    with pytest.raises(StorageError, match="is read-only"):
        node.storages.driver("zz").check_writable()
