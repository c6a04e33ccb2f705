"""Which volume IDs and paths are the same volume."""

from types import SimpleNamespace

import pytest

from quorate.base.settings import Settings
from quorate.config.storage import parse_storages
from quorate.node.host import Host
from quorate.storage.backends.ceph.client import CephClient
from quorate.storage.names import StorageError
from quorate.storage.places import Places, overlapping

FLAT, FILE = "vm-100-disk-0", "100/vm-100-disk-0.raw"


def host_with(tmp_path, *sections):
    """Each section is "TYPE KEY=VALUE ...". The storages are called aa and bb."""
    settings, text = Settings(root=tmp_path), ""
    for name, section in zip(("aa", "bb"), sections, strict=False):
        kind, *options = section.split()
        text += f"{kind}: {name}\n" + "".join(f"\t{each.replace('=', ' ', 1)}\n" for each in options) + "\n"
    settings.mountpoint.mkdir(parents=True)
    (settings.mountpoint / "storage.cfg").write_text(text)
    return Host(settings=settings, node="n1"), parse_storages(text)


@pytest.mark.parametrize(
    ("first", "second", "is_same"),
    [
        ("zfspool pool=tank content=images", "zfspool pool=tank content=rootdir", True),
        ("zfspool pool=tank", "zfspool pool=tank/copies", False),
        ("lvm vgname=vg", "lvm vgname=vg shared=1", True),
        ("lvmthin vgname=vg thinpool=a", "lvmthin vgname=other thinpool=a", False),
        ("rbd pool=vms", "rbd pool=vms krbd=1 data-pool=bulk", True),
        ("rbd pool=rbd", "rbd", True),
        ("rbd pool=vms", "rbd pool=vms namespace=shop", False),
        ("rbd pool=vms monhost=m1,m2", "rbd pool=vms monhost=m2,m3", True),
        ("dir path=/srv/a", "dir path=/srv/a/", True),
        ("dir path=/srv/a", "dir path=/srv/b", False),
        ("dir path=/srv/a", "dir path=/srv content-dirs=images=a/images", True),
        ("nfs path=/a server=NAS export=/vms/", "nfs path=/b server=nas export=/vms", True),
        ("nfs path=/a server=nas export=/vms", "nfs path=/b server=nas2 export=/other", False),
        ("cifs path=/a server=nas share=vms subdir=/x", "cifs path=/b server=nas share=vms", False),
    ],
)
def test_storages_are_compared_by_their_options(tmp_path, first, second, is_same):
    host, storages = host_with(tmp_path, first, second)
    name = FILE if "path=" in first else FLAT
    others = [f"bb:{name}", f"bb:{name.replace('disk-0', 'disk-1')}"]
    assert Places(host, others).matching(f"aa:{name}") == ({others[0]: ""} if is_same else {})
    assert overlapping(host, "aa", storages) == ["bb"] * is_same


@pytest.mark.parametrize(("fsids", "expected"), [("xx", ""), ("xy", None), ("x", "no monitor responded")])
def test_cephs_with_different_monitors_are_asked(tmp_path, monkeypatch, fsids, expected):
    answers = list(fsids)

    def run(*_):
        if not answers:
            raise StorageError("no monitor responded")
        return SimpleNamespace(stdout=answers.pop())

    monkeypatch.setattr(CephClient, "run", run)
    host, _ = host_with(tmp_path, "rbd", "rbd monhost=m1")
    assert Places(host, [f"bb:{FLAT}"]).matching(f"aa:{FLAT}").get(f"bb:{FLAT}") == expected


def test_linked_clone_is_the_same_with_and_without_its_base(tmp_path):
    host, _ = host_with(tmp_path, "zfspool pool=tank")
    assert Places(host, [f"aa:base-900-disk-0/{FLAT}"]).matching(f"aa:{FLAT}")


@pytest.mark.parametrize(
    ("section", "name", "path", "is_same"),
    [
        ("zfspool pool=tank", FLAT, f"/dev/zvol/tank/{FLAT}", True),
        ("zfspool pool=tank", FLAT, f"/dev/zvol/tank/{FLAT}-part2", True),
        ("zfspool pool=tank", FLAT, f"/dev/zvol/tank/{FLAT}1", False),
        ("zfspool pool=tank", "subvol-100-disk-0", "/tank/subvol-100-disk-0/srv/data", True),
        ("zfspool pool=tank", "subvol-100-disk-0", "/tank", False),
        ("lvm vgname=my-vg", FLAT, "/dev/mapper/my--vg-vm--100--disk--0", True),
    ],
)
def test_paths_lead_to_volumes(tmp_path, section, name, path, is_same):
    host, _ = host_with(tmp_path, section)
    assert bool(Places(host, [path]).matching(f"aa:{name}")) is is_same


@pytest.mark.parametrize("other", ["aa:101/data.qcow2", "bb:101/data.qcow2", "aa:import/data.qcow2"])
def test_equal_file_names_in_different_directories_are_different_volumes(tmp_path, other):
    host, _ = host_with(tmp_path, "dir path=/srv", "dir path=/srv")
    assert Places(host, [other]).matching("aa:100/data.qcow2") == {}


def test_share_under_another_address_is_in_doubt_until_it_is_mounted(tmp_path):
    host, _ = host_with(tmp_path, *(f"nfs path=/{name} server={name} export=/vms" for name in "ab"))
    assert "is not mounted here" in Places(host, [f"bb:{FILE}"]).matching(f"aa:{FILE}")[f"bb:{FILE}"]
    (tmp_path / "proc").mkdir()
    (tmp_path / "proc/mounts").write_text("b:/vms /b nfs4 rw 0 0\n")
    assert Places(host, [f"bb:{FILE}"]).matching(f"aa:{FILE}") == {}


def test_file_that_cannot_be_read_is_in_doubt(tmp_path):
    host, _ = host_with(tmp_path, "dir path=/a", "dir path=/b")
    (tmp_path / "a/images/100").mkdir(parents=True)
    (tmp_path / "a/images" / FILE).touch()
    (tmp_path / "b").symlink_to("b")
    assert "is unreadable" in Places(host, [f"bb:{FILE}"]).matching(f"aa:{FILE}")[f"bb:{FILE}"]
