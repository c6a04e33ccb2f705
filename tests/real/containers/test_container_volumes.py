"""Snapshots, clones, moves and maintenance of stopped containers, on real file systems."""

import os

import pytest

from quorate.cli.commands.pct.main import main
from quorate.guests.core.errors import GuestError
from quorate.guests.lxc.disks import file_systems, tree_copy
from quorate.guests.lxc.disks.snapshots import snapshot_volumes
from quorate.guests.lxc.run.freezing import frozen_file_systems
from quorate.schema import ApiError
from tests.real.containers.support_volumes import (
    DESCRIBE,
    SAMPLES,
    api as api,
    node as node,
    read_only_machine as read_only_machine,
    sh,
)

pytestmark = pytest.mark.usefixtures("read_only_machine")

FAILURES = (ApiError, GuestError)


@pytest.fixture
def pct(node, monkeypatch, capsys):
    monkeypatch.setattr("quorate.cli.commands.pct.volumes.Host", lambda settings: node.host)
    monkeypatch.setattr("quorate.cli.commands.pct.snapshots.Host", lambda settings: node.host)

    def run(*argv, status=0):
        capsys.readouterr()
        result = main(argv, node.host.settings)
        output = "".join(capsys.readouterr())
        assert result == status, output
        return output

    return run


def append_to_config(node, text, vmid=100):
    with (node.host.settings.mountpoint / f"nodes/n1/lxc/{vmid}.conf").open("a") as file:
        file.write(text)


def test_rollback_restores_files_options_and_raw_lines(node, pct):
    node.mount_btrfs()
    node.create(rootfs="tree:0.02", mp0="tree:0,mp=/data", memory=64)
    append_to_config(node, "lxc.cap.drop: a\nlxc.cap.drop: b\n")
    node.inside(f"{SAMPLES}\necho old > data/file")
    before = node.inside(DESCRIBE)
    node.call("POST", "snapshot", snapname="one", description="first")
    node.inside("rm -r srv; echo new > data/file")
    path = node.host.settings.mountpoint / "nodes/n1/lxc/100.conf"
    path.write_text(path.read_text().replace("memory: 64", "memory: 99", 1).replace("drop: a", "drop: c", 1))
    node.call("POST", "snapshot", snapname="two")
    node.call("PUT", "snapshot/two/config", description="second")
    assert [line.split()[1] for line in pct("listsnapshot", "100").splitlines()] == ["one", "two", "current"]
    assert node.inside("cat data/file; ! touch data/x; ! touch x", snapshot="one") == "old\n"

    node.call("POST", "snapshot/one/rollback")
    assert node.inside(DESCRIBE) == before
    assert (node.values()["memory"], node.values()["parent"]) == ("64", "one")
    assert node.call("GET", "config")["lxc"] == [["lxc.cap.drop", "a"], ["lxc.cap.drop", "b"]]
    node.call("DELETE", "snapshot/one")
    assert node.storages.snapshots("tree:100/vm-100-disk-0.raw") == ["two"]
    assert "parent" not in node.config()["two"].values


def test_snapshot_of_a_mounted_volume_is_readable_without_its_journal(node):
    node.mount_btrfs()
    node.create(rootfs="tree:0.02")
    volid = "tree:100/vm-100-disk-0.raw"
    with node.mounted() as root:
        sh("mkdir new; echo unflushed > new/file", root)
        snapshot_volumes(node.host, 100, {"rootfs": volid}, "live")
        with pytest.raises(ZeroDivisionError), frozen_file_systems(node.host, 100, [volid]):
            _ = 1 / 0
        sh("timeout 20 touch thawed", root)
    point = tree_copy.MountPoint("rootfs", volid)
    with tree_copy.opened_volume(node.host, 100, point, snapshot="live") as mount:
        assert os.stat("new/file", dir_fd=mount.fd).st_size == len("unflushed\n")


@pytest.mark.parametrize(
    ("mp0", "message"), [("disks:0,mp=/a", "storage of 'mp0'.* has no snapshots"), ("/srv,mp=/a", "'/srv'")]
)
def test_snapshot_needs_every_mount_point(node, mp0, message):
    node.mount_btrfs()
    node.create(rootfs="tree:0", mp0=mp0)
    assert not node.call("GET", "feature", feature="snapshot")["hasFeature"]
    with pytest.raises(FAILURES, match=message):
        node.call("POST", "snapshot", snapname="one")
    assert node.storages.snapshots("tree:100/subvol-100-disk-0.subvol") == []
    assert list(node.config()) == []


def test_full_clone_has_the_same_files_and_its_own_identity(node):
    net = "name=eth0,hwaddr=BC:24:11:00:00:01,type=veth"
    node.create(rootfs="disks:0.02", mp0="disks:0,mp=/data,ro=1", net0=net, ostype="unmanaged")
    append_to_config(node, "unused0: disks:100/vm-100-disk-9.raw\nlxc.cap.drop: a\n")
    node.inside(SAMPLES)
    sh("echo data > disks/images/100/subvol-100-disk-1.subvol/file", node.at("/"))
    rules = node.host.settings.mountpoint / "firewall"
    rules.mkdir()
    (rules / "100.fw").write_text("[OPTIONS]\nenable: 1\n")
    node.call("POST", "clone", newid="101", storage="spare", hostname="copy")
    values = node.values(101)
    assert values["rootfs"] == "spare:101/vm-101-disk-0.raw,size=20972K"
    assert values["mp0"] == "spare:101/subvol-101-disk-1.subvol,mp=/data,ro=1,size=0T"
    assert values["net0"] != net
    assert not {"lock", "unused0"} & {*values, *(node.values().keys() - {"unused0"})}
    assert "lxc.cap.drop: a" in node.config(101).to_text()
    assert (rules / "101.fw").read_text() == "[OPTIONS]\nenable: 1\n"
    assert node.inside(DESCRIBE, 101) == node.inside(DESCRIBE)


def test_clone_gets_its_own_ssh_host_keys(node):
    node.create(rootfs="disks:0.02", ostype="debian")
    node.inside("mkdir -p etc/ssh; echo 12.5 > etc/debian_version; echo old > etc/ssh/ssh_host_ed25519_key")
    node.inside("chown -R 100000:100000 etc")
    node.call("POST", "clone", newid="101")
    assert "PRIVATE KEY" in node.inside("cat etc/ssh/ssh_host_ed25519_key", 101)
    assert node.inside("cat etc/ssh/ssh_host_ed25519_key") == "old\n"


def test_failed_clone_leaves_nothing(node):
    node.create(rootfs="disks:0.02", mp0="disks:0.02,mp=/data")
    sh(
        "truncate -s 0 disks/images/100/vm-100-disk-1.raw; truncate -s 20M disks/images/100/*1.raw",
        node.at("/"),
    )
    with pytest.raises(FAILURES, match="no file system"):
        node.call("POST", "clone", newid="101", storage="spare")
    assert node.volids("spare") == []
    assert list(node.host.cfs.guests_fresh()) == [100]
    assert "lock" not in node.values()


def test_clone_of_a_template_is_linked_where_the_storage_can(node):
    node.mount_btrfs()
    node.create(rootfs="tree:0.02", mp0="disks:0.02,mp=/data", ostype="debian")
    identity = "echo 12.1 > etc/debian_version; echo abc > etc/machine-id; mkdir -p lib/systemd sbin"
    systemd = "touch lib/systemd/systemd; ln -s /lib/systemd/systemd sbin/init"
    node.inside(f"mkdir etc; {identity}; {systemd}; chown -hR 100000:100000 etc lib sbin; echo 1 > data/file")
    node.call("POST", "template")
    assert node.values()["rootfs"].startswith("tree:100/base-100-disk-0.raw,")
    assert not node.call("GET", "feature", feature="clone")["hasFeature"]
    with pytest.raises(FAILURES, match="Linked clone feature for 'disks:100/base-100"):
        node.call("POST", "clone", newid="101", full="0")
    node.call("POST", "clone", newid="101")
    assert "template" not in node.values(101)
    assert node.inside("cat etc/machine-id data/file; echo 2 > data/file", 101) == "1\n"
    assert node.inside("cat etc/machine-id data/file") == "abc\n1\n"


def test_move_keeps_the_files_and_the_old_volume_unless_it_is_deleted(node):
    node.create(rootfs="disks:0.02")
    node.inside(SAMPLES)
    before = node.inside(DESCRIBE)
    node.call("POST", "move_volume", volume="rootfs", storage="spare")
    assert node.values()["unused0"] == "disks:100/vm-100-disk-0.raw"
    node.call("POST", "move_volume", volume="rootfs", storage="disks", delete="1")
    assert node.values() == {
        "rootfs": "disks:100/vm-100-disk-1.raw,size=20972K",
        "unprivileged": "1",
        "unused0": "disks:100/vm-100-disk-0.raw",
    }
    assert node.volids("spare") == []
    assert node.inside(DESCRIBE) == before


def test_move_to_a_full_storage_keeps_the_source(node):
    sh("mount -t tmpfs -o size=2m none spare", node.at("/"))
    node.create(rootfs="disks:0.02")
    node.inside("head -c 8M /dev/urandom > file")
    before = node.values()
    with pytest.raises(FAILURES, match=r"unable to (flush|copy)"):
        node.call("POST", "move_volume", volume="rootfs", storage="spare", delete="1")
    assert (node.values(), node.volids("spare")) == (before, [])


@pytest.mark.parametrize("volume", ["disks:0.02", "disks:0"])
def test_volume_is_given_to_another_container(node, volume):
    node.create(rootfs="disks:0", mp0=f"{volume},mp=/data")
    node.create(101, rootfs="disks:0")
    node.inside("echo mine > data/file")
    node.call("POST", "move_volume", volume="mp0", **{"target-vmid": "101", "target-volume": "mp3"})
    assert node.values().keys() == {"rootfs", "unprivileged"}
    assert node.values(101).keys() == {"rootfs", "unprivileged", "mp3"}
    assert node.inside("cat data/file", 101) == "mine\n"


@pytest.mark.long
def test_resize_grows_the_file_system_and_fsck_finds_it_clean(node, pct):
    """Slow because e2fsck and resize2fs each wait for the multiple-mount protection."""
    node.create(rootfs="disks:0.0625")
    node.call("PUT", "resize", disk="rootfs", size="+64M")
    assert node.values()["rootfs"].endswith(",size=128M")
    assert int(node.inside("df -m --output=size . | tail -1")) > 100
    assert "files" in pct("fsck", "100", "--force")
    assert file_systems.identify(node.at("/disks/images/100/vm-100-disk-0.raw"), "").last_user is None


@pytest.mark.parametrize(
    ("disk", "size", "message"),
    [("rootfs", "1M", "unable to shrink"), ("mp0", "1G", "no size limit"), ("mp1", "1G", "has no 'mp1'")],
)
def test_impossible_resize_is_refused(node, disk, size, message):
    node.create(rootfs="disks:0.02", mp0="disks:0,mp=/a")
    with pytest.raises(FAILURES, match=message):
        node.call("PUT", "resize", disk=disk, size=size)


def test_mount_df_fstrim_and_rescan(node, pct):
    node.create(rootfs="disks:0.0625", mp0="disks:0,mp=/data")
    root, image = node.at("/var/lib/lxc/100/rootfs"), node.at("/disks/images/100/vm-100-disk-0.raw")
    assert pct("mount", "100") == f"mounted CT 100 in '{root}'\n"
    sh("head -c 20M /dev/urandom > file; sync -f file", root)
    header, first, second = (line.split() for line in pct("df", "100").splitlines())
    assert header == ["MP", "Volume", "Size", "Used", "Avail", "Use%", "Path"]
    assert (first[0], first[3], first[-1], second[-1]) == ("rootfs", "20.0M", "/", "/data")
    assert "locked (mounted)" in pct("fsck", "100", status=255)
    (root / "file").unlink()
    pct("unmount", "100")
    assert image.stat().st_blocks * 512 > 20 << 20
    assert "trimmed" in pct("fstrim", "100")
    assert image.stat().st_blocks * 512 < 8 << 20

    orphan = node.storages.allocate("spare", 100, 8 << 20)
    sh(f"truncate -s 80M {image}")
    assert "from 64M to 80M" in pct("rescan", "--dryrun")
    assert "unused0" not in node.values()
    pct("rescan", "--vmid", "100")
    assert (node.values()["unused0"], node.values()["rootfs"][-8:]) == (orphan, "size=80M")
