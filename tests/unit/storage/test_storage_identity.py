"""A storage that is empty or replaced is refused until it is accepted; listings survive foreign files."""

import json
import os
import shutil
import subprocess
from pathlib import Path
from types import SimpleNamespace

import pytest

from quorate.api.operations.nodes.storage import identity as operations
from quorate.base.process.commands import CommandError, Result
from quorate.base.process.prober import Answer
from quorate.base.settings import Settings
from quorate.cfs.client import Cfs
from quorate.guests.core.running_reports import to_value
from quorate.node.host import Host
from quorate.node.usage import Space
from quorate.storage import setup
from quorate.storage.backends.ceph import rbd_storage
from quorate.storage.backends.ceph.client import CephClient
from quorate.storage.backends.ceph.keys import CephKeys
from quorate.storage.backends.files import shares, write_probe
from quorate.storage.identity.monitoring import verified
from quorate.storage.names import StorageError
from quorate.storage.status import measure
from quorate.storage.storages import Storages
from quorate.storage.usage import local_storages, statuses

KINDS = {
    "nfs": ("path /data\n server nas\n export /x", "nas:/x /data nfs4"),
    "cifs": ("path /data\n server nas\n share x", "//nas/x /data cifs"),
    "cephfs": ("path /data", "10.0.0.1:/ /data ceph"),
    "dir": ("path /data", "/dev/sdb /data ext4"),
    "btrfs": ("path /data", "/dev/sdb /data btrfs"),
}
DISK = "100/vm-100-disk-0.raw"


class Node:
    """Has the storage 'data', on which CT 100 has a disk. Its mount is busy."""

    def __init__(self, root, kind, options=None):
        self.root, self.data, self.commands = root, root / "data", []
        usual, mount = KINDS.get(kind, ("", "proc /proc proc"))
        self.write("etc/pve/storage.cfg", f"{kind}: data\n {options or usual}\n")
        self.config = self.write("etc/pve/nodes/n1/lxc/100.conf", f"rootfs: data:{DISK},size=1M\n")
        self.write("proc/mounts", f"{mount} rw 0 0\n")
        self.write(f"data/images/{DISK}", "")
        (root / "etc/pve/local").symlink_to("nodes/n1")
        self.host = Host(settings=Settings(root), node="n1", run=self.run)
        self.storages = Storages(self.host)
        self.driver = self.storages.driver("data")

    def write(self, path, text):
        (self.root / path).parent.mkdir(parents=True, exist_ok=True)
        (self.root / path).write_text(text)
        return self.root / path

    def run(self, argv, **_):
        self.commands.append(argv[0])
        raise CommandError(argv, "exit code 32", "target is busy" if argv[0] == "umount" else "access denied")

    def empty(self):
        self.data.rename(self.root / "original")
        self.data.mkdir()

    def status(self):
        return measure(self.host.settings, "n1", {"data": self.driver.storage})[0].space


@pytest.fixture(autouse=True)
def _online(monkeypatch):
    monkeypatch.setattr(shares, "connect", lambda *_: None)
    monkeypatch.setattr(CephKeys, "check_online", lambda _: None)


@pytest.mark.parametrize("kind", KINDS)
def test_empty_storage_is_refused_until_its_data_returns(tmp_path, kind):
    node = Node(tmp_path, kind)
    node.driver.activate()
    node.empty()
    for use in (node.driver.check_serving, lambda: node.storages.free(f"data:{DISK}")):
        with pytest.raises(StorageError, match="pvesm accept data"):
            use()
    assert "marker" in str(node.status())
    assert list(node.data.iterdir()) == []
    shutil.copytree(tmp_path / "original", node.data, dirs_exist_ok=True)
    node.driver.check_serving()
    assert isinstance(node.status(), Space)


@pytest.mark.parametrize("kind", KINDS)
def test_accepted_replacement_supersedes_the_original(tmp_path, kind):
    node = Node(tmp_path, kind)
    node.driver.activate()
    node.empty()
    node.driver.accept_identity()
    node.driver.activate()
    node.data.rename(tmp_path / "replacement")
    (tmp_path / "original").rename(node.data)
    with pytest.raises(StorageError, match="marker"):
        node.driver.activate()


def test_export_that_is_empty_at_the_upgrade_is_not_marked(tmp_path):
    node = Node(tmp_path, "nfs")
    node.empty()
    with pytest.raises(StorageError, match="none of the guests' disks"):
        node.driver.check_serving()
    assert list(node.data.iterdir()) == []


def test_directory_without_guests_may_be_replaced(tmp_path):
    node = Node(tmp_path, "dir")
    node.driver.activate()
    node.config.write_text(f"#rootfs: data:{DISK}\nrootfs: other-data:{DISK}\n")
    node.empty()
    node.driver.activate()
    assert isinstance(node.status(), Space)


@pytest.mark.parametrize("damage", ["", "[1]", '{"source": "nas:/x", "id": "/../x"}'])
def test_damaged_record_is_replaced(tmp_path, damage):
    node = Node(tmp_path, "nfs")
    record = node.write("etc/pve/storage-identity/data", damage)
    node.driver.activate()
    assert (node.data / f".quorate-storage-{json.loads(record.read_text())['id']}").exists()


@pytest.mark.parametrize(
    ("path", "text", "reason"),
    [
        ("proc/net/unix", "0: 2 0 1 1 1 9 @/var/lib/lxc/100/command\n", "CT 100 uses it"),
        ("etc/fstab", "nas:/x /data/ nfs defaults 0 0\n", "the administrator has mounted it"),
    ],
)
def test_mount_of_a_container_or_the_administrator_is_not_unmounted(tmp_path, path, text, reason):
    node = Node(tmp_path, "nfs")
    node.empty()
    node.write(path, text)
    with pytest.raises(StorageError, match=reason):
        node.driver.activate()
    assert node.commands == []


@pytest.mark.parametrize(
    ("is_online", "force", "problem"),
    [
        (True, False, "running guests .*: 101"),
        (True, True, "running guests"),
        (False, False, "'n2' is offline"),
    ],
)
def test_relocation_waits_for_guests_on_other_nodes(tmp_path, monkeypatch, is_online, force, problem):
    node, members = Node(tmp_path, "nfs"), SimpleNamespace(nodes={"n2": SimpleNamespace(online=is_online)})
    monkeypatch.setattr(Cfs, "members", lambda _: members)
    monkeypatch.setattr(Cfs, "status_of_all", lambda *_: {"n2": to_value([101])})
    config = node.write("etc/pve/nodes/n2/lxc/101.conf", "mp0: /database,mp=/srv\n")
    operations._require_stopped(node.host, "data", node.driver.storage, force=force)
    config.write_text("mp0: /data/files,mp=/srv\n")
    with pytest.raises(StorageError, match=problem):
        operations._require_stopped(node.host, "data", node.driver.storage, force=force)


def test_rejected_password_is_not_stored(tmp_path):
    node = Node(tmp_path, "cifs")
    with pytest.raises(StorageError, match="access denied"):
        setup.try_change(node.host, "data", node.driver.storage, node.driver.storage, {"password": "wrong"})
    assert not [path for path in tmp_path.rglob("*") if path.is_file() and "wrong" in path.read_text()]


@pytest.mark.parametrize("change", [{"fsid": "b"}, {"pools": [{"pool": 2, "pool_name": "rbd"}]}])
def test_other_ceph_pool_is_refused_until_it_is_accepted(tmp_path, monkeypatch, change):
    dump, calls = {"fsid": "a", "pools": [{"pool": 1, "pool_name": "rbd"}]}, []
    monkeypatch.setattr(rbd_storage, "require_tool", lambda *_: None)
    monkeypatch.setattr(CephKeys, "publish_keyring", lambda _: None)
    monkeypatch.setattr(
        CephClient, "run", lambda *args, **_: calls.append(args) or Result(0, json.dumps(dump))
    )
    node = Node(tmp_path, "rbd", "monhost ceph")
    node.config.write_text("rootfs: data:vm-100-disk-0\n")
    node.driver.activate()
    node.driver.activate()
    assert len(calls) == 1
    dump |= change
    for use in (node.driver.check_serving, node.driver.activate):
        with pytest.raises(StorageError, match=r"instead of a:1.*pvesm accept data"):
            use()
    node.driver.accept_identity()
    node.driver.check_serving()


def test_listing_skips_unreadable_directories_and_macos_files(tmp_path, monkeypatch, capsys):
    node = Node(tmp_path, "dir", "path /data\n content images,backup")
    for path in (
        "images/300/vm-300-disk-0.raw",
        "images/100/._vm-100-disk-0.raw",
        "dump/._vzdump-lxc-100.tar",
    ):
        node.write(f"data/{path}", "")

    def iterdir(path, real=Path.iterdir):
        if path.name == "300":
            raise PermissionError(13, "Permission denied", str(path))
        return real(path)

    monkeypatch.setattr(Path, "iterdir", iterdir)
    assert [volume["volid"] for volume in node.storages.volumes("data")] == [f"data:{DISK}"]
    assert "images/300' is not listed" in capsys.readouterr().err
    with pytest.raises(StorageError, match="Permission denied"):
        node.storages.volumes("data", vmid=300)


def test_status_names_a_hanging_server(tmp_path):
    storages = local_storages({"data": Node(tmp_path, "nfs").driver.storage}, "n1")
    late = Answer(failure="'/usr/bin/stat' has not answered yet", late=True)
    (status,) = statuses(storages, {"/data"}, tmp_path, lambda asked: {each.name: late for each in asked})
    assert (str(status.space), status.space.late) == ("server 'nas' does not respond", True)


def test_sandbox_of_the_status_daemon_is_not_reported_as_read_only(tmp_path):
    storage = Node(tmp_path, "dir").driver.storage
    answer = Answer(text="/home/vms\ndd: failed to open 'x': Read-only file system\n")
    assert "read-only" in write_probe.refusal(storage, answer, ())
    assert write_probe.refusal(storage, answer, ("/home",)) == ""


@pytest.mark.parametrize("was_known", [True, False])
def test_accepting_a_shared_directory_refuses_the_old_one_on_other_nodes(tmp_path, was_known):
    node = Node(tmp_path, "dir", "path /data\n shared 1")
    (tmp_path / "etc/pve/nodes/n2").mkdir()
    other = Storages(Host(settings=node.host.settings, node="n2", run=node.run)).driver("data")
    node.driver.activate()
    if was_known:
        other.activate()
    node.empty()
    node.driver.accept_identity()
    node.data.rename(tmp_path / "replacement")
    (tmp_path / "original").rename(node.data)
    with pytest.raises(StorageError, match="marker"):
        other.activate()
    node.data.rename(tmp_path / "original")
    (tmp_path / "replacement").rename(node.data)
    other.activate()


def test_shared_directory_is_not_accepted_while_it_is_unmounted(tmp_path):
    node = Node(tmp_path, "dir", "path /data\n shared 1")
    node.driver.activate()
    node.empty()
    node.write("proc/mounts", "/dev/sda / ext4 rw 0 0\n")
    with pytest.raises(StorageError, match="mount it first"):
        node.driver.accept_identity()
    with pytest.raises(StorageError, match="marker"):
        node.driver.activate()


@pytest.mark.parametrize("kind", ["dir", "btrfs"])
@pytest.mark.parametrize("path", ["/data", "/data/below"])
def test_backup_directory_needs_its_mount_but_accepts_another_disk(tmp_path, kind, path):
    node = Node(tmp_path, kind, f"path {path}\n content backup")
    node.driver.activate()
    node.empty()
    node.write("proc/mounts", f"/dev/sdc /data {kind} rw 0 0\n")
    node.driver.activate()
    node.write("proc/mounts", f"/dev/sda / {kind} rw 0 0\n")
    with pytest.raises(StorageError, match=r"'/data' is not mounted.*pvesm accept data"):
        node.storages.directory("data", "backup")
    assert "'/data' is not mounted" in str(node.status())
    node.driver.accept_identity()
    node.driver.activate()
    assert isinstance(node.status(), Space)


def test_mount_at_the_images_directory_is_required_once_it_was_seen(tmp_path):
    node = Node(tmp_path, "dir", "path /data\n content images")
    root = "/dev/sda / ext4 rw 0 0\n"
    node.write("proc/mounts", f"{root}/dev/sdb /data/images ext4 rw 0 0\n")
    node.driver.activate()
    node.write("proc/mounts", root)
    with pytest.raises(StorageError, match=r"'/data/images' is not mounted.*pvesm accept data"):
        node.driver.activate()
    assert "'/data/images' is not mounted" in str(node.status())
    node.driver.accept_identity()
    node.driver.activate()
    assert isinstance(node.status(), Space)


def test_mount_is_recorded_while_the_storage_is_added(tmp_path):
    node = Node(tmp_path, "dir", "path /data\n content backup")
    config = (tmp_path / "etc/pve/storage.cfg").read_text()
    node.write("etc/pve/storage.cfg", "")
    with setup.adding(node.host, "data", node.driver.storage, {}):
        node.write("etc/pve/storage.cfg", config)
    node.write("proc/mounts", "")
    with pytest.raises(StorageError, match="is not mounted"):
        node.driver.activate()


def test_mount_of_a_services_sandbox_is_not_required(tmp_path):
    node = Node(tmp_path, "dir", "path /data\n content backup")
    root = node.write("proc/1/mounts", "/dev/sda / ext4 rw 0 0\n")
    node.driver.activate()
    node.write("proc/mounts", root.read_text())
    node.driver.activate()
    assert isinstance(node.status(), Space)


def test_shared_backup_directory_is_refused_on_a_node_that_never_mounted_it(tmp_path):
    node = Node(tmp_path, "dir", "path /data\n content backup\n shared 1")
    node.driver.activate()
    node.write("proc/mounts", "/dev/sda / ext4 rw 0 0\n")
    other = Storages(Host(settings=node.host.settings, node="n2", run=node.run)).driver("data")
    with pytest.raises(StorageError, match="node 'n1' mounts '/data'"):
        other.activate()
    other.accept_identity()
    other.activate()
    with pytest.raises(StorageError, match="is not mounted"):
        node.driver.activate()


def test_rotated_backup_share_needs_only_a_copy_of_the_marker(tmp_path):
    node = Node(tmp_path, "nfs", f"{KINDS['nfs'][0]}\n content backup")
    node.driver.activate()
    (marker,) = node.data.glob(".quorate-storage-*")
    node.empty()
    with pytest.raises(StorageError, match="marker"):
        node.driver.activate()
    marker.touch()
    node.driver.activate()


@pytest.mark.parametrize("refused", [["dd"], ["dd", "mktemp"]])
def test_marker_of_another_owner_does_not_make_a_share_read_only(tmp_path, refused):
    node = Node(tmp_path, "nfs", f"{KINDS['nfs'][0]}\n content backup")
    node.driver.activate()
    for tool in refused:
        node.write(f"bin/{tool}", "#!/bin/sh\necho 'x: Permission denied' >&2; exit 1\n").chmod(0o755)

    def ask(questions):
        options = {"env": {"PATH": f"{tmp_path}/bin:/usr/bin:/bin"}, "text": True}
        return {each.name: Answer(text=subprocess.check_output(each.argv, **options)) for each in questions}

    storages = {"data": node.driver.storage}
    responding = statuses(local_storages(storages, "n1"), {"/data"}, tmp_path, ask)
    (status,), _ = verified(node.host.settings, "n1", storages, responding, ask)
    assert bool(status.read_only) == ("mktemp" in refused)


@pytest.mark.parametrize(("granted", "writable"), [(os.R_OK, True), (0, False)])
def test_image_that_the_server_denies_is_not_usable(tmp_path, monkeypatch, granted, writable):
    driver = Node(tmp_path, "nfs").driver
    monkeypatch.setattr(os, "access", lambda _, mode: not mode & ~granted)
    with pytest.raises(StorageError, match="no_root_squash"):
        driver.check_access(driver.parse_name(DISK), writable=writable)
    if granted:
        driver.check_access(driver.parse_name(DISK), writable=False)


def test_squashed_export_names_the_export_option(tmp_path, monkeypatch):
    def deny(path, *_, **__):
        raise PermissionError(13, "Permission denied", str(path))

    node = Node(tmp_path, "nfs", KINDS["nfs"][0] + "\n content iso")
    monkeypatch.setattr(Path, "mkdir", deny)
    with pytest.raises(StorageError, match="no_root_squash"):
        node.driver.activate()


def test_daemon_with_the_nodes_former_name_does_not_recreate_its_directory(tmp_path):
    node, mount = Node(tmp_path, "dir"), tmp_path / "etc/pve"
    node.driver.activate()
    (mount / "nodes/n1").rename(mount / "nodes/db")
    (mount / "local").unlink()
    (mount / "local").symlink_to("nodes/db")
    Storages(node.host).activate("data")
    assert not (mount / "nodes/n1").exists()
