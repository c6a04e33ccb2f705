"""What sites need of ZFS, on one node: far cheaper than the whole cycle in ``test_site_storages.py``."""

import pytest

from tests.lab.containers.support_running_containers import single_node

pytestmark = [pytest.mark.long, pytest.mark.timeout(3600)]

PRELUDE = """
import os, subprocess, time
from quorate.node.host import Host
from quorate.storage.storages import Storages

def sh(script):
    return subprocess.run(["sh", "-ec", script], check=True, text=True, stdout=subprocess.PIPE).stdout

host, MIB = Host(), 1 << 20
storages = Storages(host)
"""
ZVOL = """
def write(mib, byte):
    with open(storages.path(volid), "r+b", buffering=0) as device:
        os.pwrite(device.fileno(), byte * MIB, mib * MIB)
        os.fsync(device.fileno())

def letters(path):
    with open(path, "rb") as device:
        return b"".join(bytes(sorted({*device.read(MIB)})) for _ in range(4))

driver, volume = storages.resolve_active(volid := storages.allocate("main", 100, 16 * MIB))
write(0, b"a"), write(1, b"b")
driver.create_snapshot(volume, "one")
write(1, b"\\0"), write(3, b"c")
driver.create_snapshot(volume, "two")
assert driver.changed_ranges(volume, "one", "two") == ((MIB, 2 * MIB), (3 * MIB, 4 * MIB))
assert driver.data_ranges(volume, "two", 16 * MIB) == ((0, MIB), (3 * MIB, 4 * MIB))
clone = driver.volid(driver.clone(volume, 101, "one"))
assert letters(storages.path(clone)) == b"ab\\0\\0"
storages.free(clone)
storages.snapshot(volid, "restore", "one")
assert letters(storages.path(volid)) == b"ab\\0\\0"
with driver.opened_snapshot(volume, "two") as path:
    assert letters(path) == b"a\\0\\0c"
assert driver.list_snapshots(volume) == ["one", "two"]
storages.free(volid)
assert sh("zfs list -H -t all -o name") == "tank\\n"
"""
DATASET = """
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.lxc.disks import mounts
from quorate.guests.replication.container.source import ContainerSource, Cutting
from quorate.guests.replication.container.tree_images import TreeImage
from quorate.guests.replication.container.tree_return import return_to_trees

def configure(text):
    with open("/etc/pve/local/lxc/200.conf", "w") as file:
        file.write(text)

def inside(script):
    with mounts.mounted(host, 200, config.read().current) as root:
        return sh(f"cd {root}; {script}")

def run(number):
    state, volids = f"0-0.{number:032x}", (image.volid,)
    options = {"job": "0-0", "staging": "site-staging", "compare": False, "log": print, "note_freeze": id}
    source = ContainerSource(host, Cutting(vmid=200, volumes=volids, select=lambda _: volids, **options), id)
    source.sizes()
    with source.cut(state) as views:
        changes = views[image.volid].changes()
    source.prune(lambda _, name: name == state)
    assert TreeImage(host, 200, tree).equals_tree(state)
    return [sum(end - start for start, end in ranges) for ranges in changes.values()]

DESCRIBE = "stat -c '%n %u %a' *; getfattr -d -m - -e hex *; cat file"
config, tree = ConfigStore(host, 200, "lxc"), storages.allocate("main", 200, 64 * MIB, format="subvol")
configure(f"rootfs: {tree},size=64M\\n")
inside("echo 1 > file; chown 100007 file; setfacl -m u:101234:r file; setfattr -n user.a -v b file")
(image := TreeImage(host, 200, tree)).provide()
assert run(1) == []
inside("echo 2 > file")
assert not TreeImage(host, 200, tree).equals_tree(f"0-0.{1:032x}")
(changed,) = run(2)
assert 0 < changed < 8 * MIB, changed
configure(f"rootfs: {image.volid},size=64M\\nunused0: {tree}\\n")
assert inside("cat file; echo 3 > file") == "2\\n"
expected = inside(DESCRIBE)
assert "posix_acl_access" in expected and "user.a" in expected
return_to_trees(config)
assert (config.read().to_text(), inside(DESCRIBE)) == (f"rootfs: {tree},size=64M\\n", expected)
assert "lost" not in sh("zfs list -H -o name")
"""


@pytest.fixture(scope="module")
def node(laboratories):
    with single_node(laboratories, kernel="qemu", zfs=True) as node:
        script = f"modprobe zfs; zpool create -O compression=on tank {node.spare_disk}"
        node.run(["sh", "-ec", f"{script}; pvesm add zfspool main --pool tank --content images,rootdir"])
        yield node


@pytest.mark.parametrize("script", [ZVOL, DATASET], ids=["zvol", "dataset"])
def test_snapshots_give_their_changes_and_their_content_back(node, script):
    node.run(["/opt/quorate/.venv/bin/python", "-"], input=PRELUDE + script, timeout=300)
