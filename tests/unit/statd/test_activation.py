"""Unattended activation: where directories are created, what is reported, and when attempts start."""

from types import SimpleNamespace

import pytest

from quorate.base.process.commands import Result
from quorate.base.settings import Settings
from quorate.cfs import inactive_storages
from quorate.config.storage import parse_storages
from quorate.node.host import Host
from quorate.statd import activation
from quorate.storage.backends.zfs import pool as zfs_pool
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages
from quorate.storage.tools import ToolError

DATA = "dir: data\n\tpath /tank/backup\n\tcontent backup\n"


def driver(root, files):
    files = {"etc/pve/storage.cfg": DATA, "proc/mounts": "/dev/sda / ext4 rw 0 0\n", **files}
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    return Storages(
        Host(settings=Settings(root), node="n1"), parse_storages(files["etc/pve/storage.cfg"])
    ).driver("data")


@pytest.mark.parametrize(
    "files",
    [
        {"etc/fstab": "# comment\nUUID=1 /tank/ ext4 nofail\n"},
        {"etc/systemd/system/tank.mount": "[Mount]\nWhere=/tank\n"},
        {"etc/pve/storage.cfg": f"{DATA}\nzfspool: pool\n\tpool tank/guests\n"},
        {"etc/pve/storage.cfg": f"{DATA}\ndir: disk\n\tpath /tank\n\tis_mountpoint 1\n"},
    ],
)
@pytest.mark.parametrize("method", ["activate", "activate_unattended"])
def test_nothing_is_created_below_a_declared_mount_point_until_it_is_mounted(tmp_path, files, method):
    activate = getattr(driver(tmp_path, files), method)
    with pytest.raises(StorageError, match="but is not mounted"):
        activate()
    assert not (tmp_path / "tank").exists()
    (tmp_path / "proc/mounts").write_text("/dev/sdb /tank ext4 rw 0 0\n")
    activate()
    assert (tmp_path / "tank/backup/dump").is_dir()


def test_empty_directory_on_the_root_disk_stays_empty_until_the_storage_is_used(tmp_path):
    data = driver(tmp_path, {"etc/fstab": "#/dev/sdb /tank ext4\n"})
    (tmp_path / "tank").mkdir()
    with pytest.raises(StorageError, match="may be a mount point"):
        data.activate_unattended()
    (tmp_path / "tank/backup").mkdir()
    data.activate_unattended()
    assert not (tmp_path / "tank/backup/dump").exists()
    data.activate()
    assert (tmp_path / "tank/backup/dump").is_dir()


def test_pool_mount_skips_volumes_and_foreign_paths_and_reports_failures(monkeypatch):
    listing = """tank /tank on no -
tank/bad /tank/bad on no -
tank/copy /etc on no -
tank/good /tank/good on no -
tank/locked /tank/locked on no unavailable
tank/manual /tank/manual noauto no -
tank/subvol-100-disk-0 /tank/subvol-100-disk-0 on no -
"""
    mounted = []

    def zfs(argv, what):
        if argv[1] == "list":
            return Result(0, listing.replace(" ", "\t"))
        if argv[2] == "tank/bad":
            raise ToolError(what, 1, "cannot mount 'tank/bad': Input/output error\n")
        return mounted.append(argv[2])

    monkeypatch.setattr(zfs_pool, "run_tool", zfs)
    with pytest.raises(StorageError, match="cannot mount 'tank/bad'"):
        zfs_pool.mount_pool("tank", "unable")
    assert mounted == ["tank", "tank/good"]


def test_hanging_attempts_neither_block_other_storages_nor_start_twice(tmp_path, monkeypatch):
    started = []
    monkeypatch.setattr(
        activation, "start", lambda argv: started.append(argv[-1]) or SimpleNamespace(poll=lambda: None)
    )
    storages = dict.fromkeys("abcdef", parse_storages(DATA)["data"])
    activate = activation.Activator(Settings(tmp_path), "n1", iter([0, 10, 20, 500]).__next__)
    for expected in ("abcd", "abcd", "abcdef", "abcdef"):
        activate(storages)
        assert started == list(expected)


def test_long_reasons_of_many_storages_fit_into_one_status_value():
    value = inactive_storages.to_value({f"storage{number}": "ä" * 5000 for number in range(256)})
    assert len(value) <= inactive_storages.MAX_BYTES
    assert len(inactive_storages.from_value(value)) == 256
