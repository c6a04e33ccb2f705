"""A container's subvolume travels in an ext4 image, and returns with whatever the other site did to it."""

import time

import pytest

from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.errors import GuestError
from quorate.guests.core.replicas.errors import BusyError
from quorate.guests.lxc.disks import tree_changes
from quorate.guests.replication.container import tree_images
from quorate.guests.replication.container.tree_images import TreeImage, recorded_images
from quorate.guests.replication.container.tree_return import return_to_trees
from tests.real.containers.support_volumes import (
    DESCRIBE,
    SAMPLES,
    api as api,
    node as node,
    read_only_machine as read_only_machine,
)

pytestmark = pytest.mark.usefixtures("read_only_machine")

TREE, IMAGE = "tree:100/subvol-100-disk-0.subvol", "tree:100/vm-100-site-disk-0.raw"
FIRST = f"""{SAMPLES}
mkdir one two; head -c 2M /dev/urandom > large
for name in same other one/f two/f; do echo $name | md5sum > $name; touch -d @1 $name; done
"""
HIDDEN = """
echo changed | md5sum > same; touch -d @1 same; mv one three; mv two one
cp -p large times; printf x | dd of=large bs=1 seek=999 conv=notrunc status=none; touch -r times large
rm times srv/symlink; setfacl -b srv/acl; setfattr -x user.note srv/xattr; echo new > new
"""


@pytest.fixture
def image(node, monkeypatch):
    monkeypatch.setattr(tree_changes, "LARGE_FILE", 1 << 20)
    monkeypatch.setattr(tree_changes, "CLOCK_SLACK", 0)
    monkeypatch.setattr(tree_images, "UNLIMITED_SIZE", 1)
    node.mount_btrfs()
    node.create(rootfs="tree:0")
    node.inside(FIRST)
    subject = TreeImage(node.host, 100, TREE)
    pack(subject)
    return subject


def pack(image, *, may_leave=False):
    state, now = f"0-0.{time.time_ns():032x}", time.time()
    image.provide()
    image.snapshots().add(state)
    image.pack(state, now, compare=False, may_leave=may_leave)


def attach(node, volid, unused=None):
    file = node.config()
    file.current.values.update({"rootfs": volid, **({"unused0": unused} if unused else {})})
    ConfigStore(node.host, 100, "lxc").write(file)


def come_home(node):
    return_to_trees(ConfigStore(node.host, 100, "lxc"))
    return [volid for volid in node.volids("tree") if "-lost-" in volid]


def test_image_gets_changes_that_keep_size_and_mtime(node, image):
    node.inside(HIDDEN)
    expected = node.inside(DESCRIBE)
    pack(image)
    attach(node, IMAGE)
    assert node.inside(DESCRIBE) == expected


@pytest.mark.parametrize("is_planned", [True, False])
def test_tree_gets_the_other_sites_files_and_keeps_only_writes_that_were_not_sent(node, image, is_planned):
    pack(image, may_leave=True)
    before = None if is_planned else node.inside(f"echo late | md5sum > other; touch -d @1 other; {DESCRIBE}")
    attach(node, IMAGE, TREE)
    node.inside(HIDDEN)
    expected = node.inside(DESCRIBE)
    lost = come_home(node)
    assert (node.values()["rootfs"], "unused0" in node.values()) == (f"{TREE},size=0T", False)
    assert (node.inside(DESCRIBE), len(lost)) == (expected, int(not is_planned))
    for volid in lost:
        attach(node, volid)
        assert node.inside(DESCRIBE) == before


def test_container_stays_on_its_image_if_the_tree_is_gone(node, image):
    attach(node, IMAGE, TREE)
    node.storages.free(TREE)
    assert (come_home(node), node.values()["rootfs"], [*recorded_images(node.host)]) == ([], IMAGE, [])


@pytest.mark.parametrize("script", ["head -c 60M /dev/zero > more", "mkdir d; cd d; seq 17000 | xargs touch"])
def test_image_grows_for_more_data_or_more_files(node, image, script):
    node.inside(script)
    with pytest.raises(BusyError, match="grows for the next run"):
        pack(image)
    pack(image)
    expected = node.inside("find . | sort | md5sum")
    attach(node, IMAGE)
    assert node.inside("find . | sort | md5sum") == expected


def test_volume_that_only_has_the_images_name_is_left_alone(node, image):
    image.forget()
    with pytest.raises(GuestError, match="whose name another volume has"):
        TreeImage(node.host, 100, TREE).provide()
    assert IMAGE in node.volids("tree")
