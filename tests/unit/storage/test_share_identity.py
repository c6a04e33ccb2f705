"""Only the configured share counts as a storage's mount."""

from contextlib import nullcontext

import pytest

from quorate.base.process.commands import CommandError, Result
from quorate.base.settings import Settings
from quorate.config.storage import parse_storages
from quorate.node.host import Host
from quorate.node.usage import Space
from quorate.storage.backends.ceph import cephfs
from quorate.storage.backends.ceph.client import storage_client
from quorate.storage.backends.files import shares
from quorate.storage.names import StorageError
from quorate.storage.status import measure
from quorate.storage.storages import Storages

NFS = "nfs server=nas export=/vms"
SMB = "cifs server=nas share=vms"


class Node:
    """Has the storage 'nas'. Mounts are ``SOURCE TYPE OPTIONS``; ``fresh``: how a new one appears."""

    def __init__(self, root, section, *mounts, fresh=None):
        self.settings, self.fresh, self.table = Settings(root), fresh, root / "proc/mounts"
        for directory in ("proc", "nas"):
            (root / directory).mkdir(exist_ok=True)
        self.table.write_text("".join(line(mount, "/nas") for mount in mounts))
        kind, *options = section.split()
        text = "".join(f"\t{option.replace('=', ' ').replace('+', ' ')}\n" for option in options)
        self.known = parse_storages(f"{kind}: nas\n\tpath /nas\n{text}")
        self.storages = Storages(Host(settings=self.settings, node="n1", run=self.run), self.known)

    def run(self, argv, **_):
        if argv[0] == "umount":
            raise CommandError(argv, "exit code 32", "target is busy")
        if self.fresh is None:
            raise CommandError(argv, "exit code 32", "access denied by server")
        if argv[0] == "unshare":
            return Result(0, self.table.read_text() + line(self.fresh, argv[-1]))
        self.table.write_text(line(self.fresh, "/nas"))
        return Result(0)

    def status(self):
        return measure(self.settings, "n1", {"nas": self.known["nas"]})[0].space


def line(mount, path):
    return mount.replace(" ", f" {path} ", 1) + " 0 0\n"


@pytest.fixture(autouse=True)
def _online(monkeypatch):
    monkeypatch.setattr(shares, "connect", lambda *_: None)


@pytest.mark.parametrize(
    ("section", "mount"),
    [
        ("nfs server=NAS. export=/vms/", "nas:/vms nfs4 rw"),
        ("nfs server=nas export=vms", "nas://vms/ nfs rw"),
        ("nfs server=nas export=/", "nas:/ nfs4 rw"),
        ("nfs server=nas export=/a+b:c", r"nas:/a\040b:c nfs4 rw"),
        ("nfs server=FD00:0::1 export=/vms", "[fd00::1]:/vms nfs4 rw"),
        ("nfs server=fe80::1%eth0 export=/vms", "[fe80::1%eth0]:/vms nfs4 rw"),
        ("nfs server=10.0.0.9 export=/vms", "nas:/vms nfs4 rw,addr=10.0.0.9"),
        (NFS, "systemd-1 autofs rw"),
        (f"{SMB} subdir=/", "//NAS/VMs cifs rw"),
        (f"{SMB} subdir=/a/b/", r"\134\134nas\134vms\134a\134b smb3 rw"),
        ("cifs server=fd00::1 share=vms", "//[fd00::1]/vms cifs rw"),
        ("cifs server=fd00::1 share=vms", "//fd00::1/vms cifs rw"),
        ("cephfs fs-name=a", "10.0.0.1:6789,[fd00::1]:6789:/ ceph rw"),
        ("cephfs fs-name=a.b subdir=/d/", "pve.x@1234-ab.a.b=/d ceph rw"),
        ("cephfs", "admin@1234-ab.a=/ ceph rw"),
        ("cephfs subdir=/d", "ceph-fuse fuse.ceph-fuse rw"),
        ("glusterfs server=a volume=vms", "b:/vms fuse.glusterfs rw"),
    ],
)
def test_configured_share_is_accepted(tmp_path, section, mount):
    node = Node(tmp_path, section, "hidden:/below nfs rw", mount)
    assert isinstance(node.status(), Space)
    node.storages.activate("nas")


@pytest.mark.parametrize(
    ("section", "mount", "fresh"),
    [
        (NFS, "old:/vms nfs4 addr=10.0.0.8", "nas:/vms nfs4 addr=10.0.0.9"),
        (NFS, "old:/vms nfs4 rw", None),
        (NFS, "nas:/VMS nfs4 rw", "nas:/vms nfs4 rw"),
        (NFS, "nas:/srv/vms nfs4 rw", "nas:/vms nfs4 rw"),
        (NFS, "//nas/vms cifs rw", "nas:/vms nfs4 rw"),
        (NFS, "/dev/sdb ext4 rw", "nas:/vms nfs4 rw"),
        (f"{SMB} subdir=/other", "//nas/vms cifs rw", "//nas/vms/other cifs rw"),
        (SMB, "//tenant/vms cifs addr=10.0.0.9", "//nas/vms cifs addr=10.0.0.9"),
        ("cephfs", "nas:/ nfs4 rw", None),
        ("cephfs subdir=/d", "10.0.0.1:/ ceph rw", None),
        ("cephfs fs-name=a", "10.0.0.1:/ ceph rw,mds_namespace=b", None),
        ("cephfs fs-name=a", "admin@1234-ab.b=/ ceph rw", None),
        ("glusterfs server=a volume=vms", "a:other fuse.glusterfs rw", None),
    ],
)
def test_busy_other_mount_is_refused_and_inactive(tmp_path, section, mount, fresh):
    node = Node(tmp_path, section, mount, fresh=fresh)
    with pytest.raises(StorageError, match=f"'{mount.split()[0]}'.*'umount /nas'"):
        node.storages.activate("nas")
    assert "'umount /nas'" in str(node.status())
    assert list((tmp_path / "nas").iterdir()) == []


@pytest.mark.parametrize(
    ("mounts", "fresh"),
    [
        ([], "referred:/real nfs4 rw"),
        (["nas:/real nfs4 rw"], "nas:/real nfs4 rw"),
        (["alias:/vms nfs addr=10.0.0.9"], "nas:/vms nfs4 addr=10.0.0.9"),
    ],
)
def test_other_name_of_the_share_is_accepted_until_the_storage_changes(tmp_path, mounts, fresh):
    node = Node(tmp_path, NFS, *mounts, fresh=fresh)
    node.storages.activate("nas")
    node.fresh = None
    node.storages.activate("nas")
    assert isinstance(node.status(), Space)
    assert "umount" in str(Node(tmp_path, "nfs server=new export=/vms", *(mounts or [fresh])).status())
    assert "umount" in str(Node(tmp_path, NFS, "old:/vms nfs4 rw").status())


@pytest.mark.parametrize(("source", "is_active"), [("nas:/vms", True), ("old:/vms", False)])
def test_status_follows_a_symlink_to_the_mount(tmp_path, source, is_active):
    node = Node(tmp_path, NFS)
    (tmp_path / "nas").rename(tmp_path / "real")
    (tmp_path / "nas").symlink_to("real")
    node.table.write_text(line(f"{source} nfs4 rw", "/real"))
    assert isinstance(node.status(), Space) if is_active else "'umount /real'" in str(node.status())


def test_mount_behind_a_symlink_is_checked(tmp_path):
    node = Node(tmp_path, NFS)
    (tmp_path / "nas").rename(tmp_path / "real")
    (tmp_path / "nas").symlink_to("real")
    node.table.write_text(line("old:/vms nfs4 rw", "/real"))
    with pytest.raises(StorageError, match="'umount /real'"):
        node.storages.activate("nas")


@pytest.mark.parametrize(
    ("before", "after", "is_refused"),
    [
        ("monhost=a,b", "monhost=c", True),
        ("", "monhost=c", True),
        ("monhost=a,b", "monhost=B:3300,c", False),
        ("monhost=fd00::1", "monhost=[fd00:0::1]:6789", False),
        ("", "", False),
    ],
)
def test_busy_cephfs_mount_of_other_monitors_is_refused(tmp_path, monkeypatch, before, after, is_refused):
    def busy(argv, what, **_):
        raise StorageError(what)

    monkeypatch.setattr(cephfs, "run_tool", busy)
    old = Node(tmp_path, f"cephfs {before}").known["nas"]
    node = Node(tmp_path, f"cephfs {after}", "ceph-fuse fuse.ceph-fuse rw")
    unit = node.settings.at(cephfs.UNITS) / "nas.mount"
    for path in (unit, node.settings.mountpoint / "ceph.conf"):
        path.parent.mkdir(parents=True)
        path.touch()
    unit.write_text(cephfs.mount_unit(old, storage_client("nas", old, node.settings), "/nas"))
    with pytest.raises(StorageError, match="unable to unmount") if is_refused else nullcontext():
        node.storages.activate("nas")
