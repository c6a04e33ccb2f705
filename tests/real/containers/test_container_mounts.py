"""Containers' volumes are allocated and mounted on real file systems, and no mount leaves the tree."""

import fcntl
import os
import shutil
import signal
import socket
import struct

import pytest

from quorate.cfs.client import Cfs
from quorate.cfs.listings import Member, Members
from quorate.guests.core.errors import GuestError
from quorate.guests.core.recovery_notes import Note, Role, write_note
from quorate.guests.lxc.disks import activation, file_systems, mounts, volumes
from quorate.sites.kinds.table import KINDS
from quorate.storage.storages import Storages
from tests.real.containers.support_volumes import api as api, node as node, sh

IMAGE = "/disks/images/100/vm-100-disk-0.raw"


def test_new_volumes_belong_to_the_containers_root_and_keep_their_files(node):
    node.mount_btrfs()
    node.create(rootfs="disks:0.02", mp0="disks:0,mp=/a/b", mp1="tree:0,mp=/a/b/c", mp2="tree:0.02,mp=/d")
    assert node.values()["rootfs"] == "disks:100/vm-100-disk-0.raw,size=20972K"
    assert node.values()["mp0"] == "disks:100/subvol-100-disk-1.subvol,mp=/a/b,size=0T"
    assert node.inside("stat -c '%u:%g %a' . a a/b a/b/c d | uniq") == "100000:100000 755\n"
    node.inside("for d in . a/b a/b/c d; do echo $d > $d/file; done")
    assert node.inside("cat file a/b/file a/b/c/file d/file") == ".\na/b\na/b/c\nd\n"
    assert node.inside("find . -name file", keys=()) == "./file\n"
    with node.mounted():
        assert not any(node.at("/disks/images/100/subvol-100-disk-1.subvol/c").iterdir())


@pytest.mark.parametrize(
    ("value", "message"),
    [
        ("vms:1", "storage 'vms' does not support container directories"),
        ("disks:0.001", "needs a size of at least 4M"),
        ("disks:100/vm-100-disk-7.raw", "does not exist"),
    ],
)
def test_unusable_volume_is_refused(node, value, message):
    with pytest.raises(GuestError, match=message):
        node.create(rootfs=value)


def test_interrupted_second_mount_leaves_the_first_one_known(node, monkeypatch):
    """A freeze mounts a running container's volumes again, and its replication run can be stopped then."""

    def interrupt(*_):
        raise KeyboardInterrupt

    node.create(rootfs="disks:0.02")
    with node.mounted():
        with monkeypatch.context() as patch, pytest.raises(KeyboardInterrupt):  # noqa: PT012
            patch.setattr(Storages, "map_volume", interrupt)
            node.inside("true")
        assert activation.mounted_device(node.host, "disks:100/vm-100-disk-0.raw") is not None


def test_image_of_a_vm_is_not_mounted(node):
    node.create(rootfs=node.storages.allocate("disks", 100, 8 << 20, format="qcow2"))
    with pytest.raises(GuestError, match="containers need raw volumes"):
        node.inside("true")


@pytest.mark.parametrize("link", ["ln -s {outside} a", "mkdir a; ln -s {outside} a/b", "mkfifo a"])
def test_link_in_the_target_is_refused_and_all_is_unmounted(node, tmp_path, link):
    (outside := tmp_path / "outside").mkdir()
    node.create(rootfs="disks:0.02", mp0="disks:0.02,mp=/a/b/c")
    node.inside(link.format(outside=outside), keys=())
    with pytest.raises(GuestError, match=r"mp0 on '/a/b/c': '/a(/b)?' is (a symbolic link|not a directory)"):
        mounts.mount_all(node.host, 100, node.config().current)
    assert not any(outside.iterdir())


def test_bind_source_with_a_link_is_refused(node):
    sh("mkdir -p srv/real/data; echo hello > srv/real/data/file; ln -s real srv/link", node.at("/"))
    node.create(rootfs="disks:0", mp0="/srv/real/data,mp=/data,ro=1,mountoptions=noexec;noatime")
    assert node.inside("cat data/file; findmnt -no VFS-OPTIONS data") == "hello\nro,noexec,noatime\n"
    node.create(101, rootfs="disks:0", mp0="/srv/link/data,mp=/data")
    with pytest.raises(GuestError, match="srv/link' is a symbolic link"):
        node.inside("true", 101)


def test_idmap_shows_other_owners_and_leaves_the_disk(node):
    sh("mkdir srv; touch srv/a srv/b; chown 1000:1000 srv/a; chown 100005:100005 srv/b", node.at("/"))
    node.create(
        rootfs="disks:0",
        mp0="/srv,mp=/srv,idmap=u:33:1000:1;g:34:1000:1",
        mp1="disks:0.02,mp=/pass,idmap=passthrough",
        mp2="disks:0,mp=/pass/below",
    )
    with mounts.open_mount(
        node.host, 100, volumes.MountPoint.parse("mp1", node.values()["mp1"]), None
    ) as raw:
        os.chown(".", 0, 0, dir_fd=raw.fd)
    owners = node.inside("stat -c %u:%g srv/a srv/b pass pass/below").split()
    assert owners == ["100033:100034", "100005:100005", "100000:100000", "100000:100000"]
    assert node.at("/srv/a").stat().st_uid == 1000


def test_keepattrs_takes_owner_and_mode_of_the_covered_directory(node):
    node.create(rootfs="disks:0", mp0="disks:0.02,mp=/db,keepattrs=1")
    node.inside("install -d -o 100070 -g 100071 -m 700 db", keys=())
    assert node.inside("stat -c '%u:%g %a' db") == "100070:100071 700\n"


def test_second_mount_on_one_node_shares_the_file_system(node):
    node.create(rootfs="disks:0.02")
    with node.mounted() as first:
        (first / "file").write_text("not flushed")
        assert node.inside("cat file; ! touch other", read_only=True) == "not flushed"
        assert node.storages.is_open("disks:100/vm-100-disk-0.raw")
        with pytest.raises(GuestError, match="is in use"):
            volumes.free_volume(node.host, "disks:100/vm-100-disk-0.raw")
        (first / "still").write_text("writable")


def test_image_that_another_node_has_locked_is_mounted_only_while_that_node_is_fenced(node, monkeypatch):
    members = {"n1": Member(1, online=True), "n2": Member(2, online=True)}
    monkeypatch.setattr(Cfs, "members", lambda _: Members("n1", 1, members, "lab", quorate=True))
    node.create(rootfs="disks:0.02")
    with node.at(IMAGE).open("rb") as file:
        fcntl.fcntl(file, fcntl.F_OFD_SETLK, struct.pack("hhqqi4x", fcntl.F_RDLCK, 0, 100, 1, 0))
        with pytest.raises(GuestError, match="another node or program has it open"):
            node.inside("true")
        write_note(node.host.cfs, Note(vmid=100, node="n2", role=Role.FENCED, owner="n1"))
        with pytest.raises(GuestError, match="has it open"):
            node.inside("true")
        members["n2"] = Member(2, online=False)
        node.inside("touch file")


@pytest.mark.long
def test_file_system_mounted_by_another_host_is_refused_without_locks(node, monkeypatch):
    """The other host is a loop device under another name; only ext4's own protection can see it."""
    node.create(rootfs="disks:0.02")
    config = node.host.cfs.read("storage.cfg")
    node.host.cfs.write("storage.cfg", config.replace(b"path /disks\n", b"path /disks\n\tshared 1\n"))
    sh(f"ln {node.at(IMAGE)} other.img; mkdir other; mount -o loop other.img other", node.at("/"))
    monkeypatch.setattr(socket, "gethostname", lambda: "second-host")
    try:
        with pytest.raises(GuestError, match=f"it is mounted on '{os.uname().nodename}'"):
            node.inside("true")
    finally:
        sh("umount other", node.at("/"))


def test_file_system_that_this_node_left_mounted_in_a_crash_mounts_without_the_wait(node, capfd):
    node.create(rootfs="disks:0.02")
    with node.mounted() as root:
        sh("echo data > file; sync -f file", root)
        shutil.copy(node.at(IMAGE), node.at("/crashed"))
    node.at("/crashed").rename(node.at(IMAGE))
    assert file_systems.identify(node.at(IMAGE), "").last_user == socket.gethostname()
    assert node.inside("cat file") == "data\n"
    assert "waiting" not in capfd.readouterr().err


def test_standby_on_shared_storage_does_not_wait_for_the_other_sites_mount(node, capfd, monkeypatch):
    node.create(rootfs="disks:0.02")
    config = node.host.cfs.read("storage.cfg")
    node.host.cfs.write("storage.cfg", config.replace(b"path /disks\n", b"path /disks\n\tshared 1\n"))
    with node.mounted() as root:
        sh("echo data > file; sync -f file", root)
        shutil.copy(node.at(IMAGE), node.at("/received"))
    node.at("/received").rename(node.at(IMAGE))
    monkeypatch.setattr(socket, "gethostname", lambda: "second-host")
    KINDS["lxc"].prepare_copies(node.host, 100, node.volids("disks"))
    assert node.inside("cat file") == "data\n"
    assert "waiting" not in capfd.readouterr().err


def test_tree_of_a_killed_task_is_unmounted_by_the_next_cleanup(node):
    node.create(rootfs="disks:0.02")
    if (pid := os.fork()) == 0:
        with node.mounted():
            os.kill(os.getpid(), signal.SIGKILL)
    os.waitpid(pid, 0)
    assert node.leftovers()
    mounts.unmount_all(node.host, 100, strict=True)


def test_volume_with_an_open_file_fails_a_strict_unmount(node, monkeypatch):
    monkeypatch.setattr(mounts.activation, "CLOSE_TIMEOUT", 0.1)
    node.create(rootfs="disks:0.02")
    mounts.mount_all(node.host, 100, node.config().current)
    with node.at("/var/lib/lxc/100/rootfs/file").open("w"), pytest.raises(GuestError, match="still mounted"):
        mounts.unmount_all(node.host, 100, strict=True)
    monkeypatch.setattr(mounts.activation, "CLOSE_TIMEOUT", 10)
    mounts.unmount_all(node.host, 100, strict=True)
