"""The node's guests out of files, locks of backups, and what runs (guests 1, 8)."""

from __future__ import annotations

import fcntl
import json
from pathlib import Path

import pytest

from quorate.base.settings import Settings
from quorate.cfs.client import Cfs
from quorate.guests.core import local
from quorate.guests.core.errors import GuestError
from quorate.guests.core.local import (
    guests_on_storage,
    local_guests,
    managed_guests,
    remove_backup_locks,
    without_backup_lock,
)
from quorate.guests.core.power import NoGuests
from quorate.guests.core.startup import LocalGuest, Startup

GUESTS = {
    "100": ("n1", "qemu", "onboot: 1\nstartup: order=2,up=5\n[snap]\ntemplate: 1\n"),
    "101": ("n1", "lxc", "onboot: 0\nstartup: first\nlock: backup\nmp0: x\n"),
    "102": ("n2", "qemu", "onboot: 1\nlock: backup\n"),
    "103": ("n1", "qemu", "template: 1\nlock: migrate\n"),
}


@pytest.fixture
def settings(tmp_path: Path) -> Settings:
    settings = Settings(root=tmp_path)
    mount = settings.mountpoint
    ids = {}
    for vmid, (node, kind, text) in GUESTS.items():
        path = mount / "nodes" / node / {"qemu": "qemu-server", "lxc": "lxc"}[kind] / f"{vmid}.conf"
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        ids[vmid] = {"node": node, "type": kind, "version": 1}
    ids["104"] = {"node": "n1", "type": "qemu", "version": 1}  # goes away in this moment
    (mount / ".vmlist").write_text(json.dumps({"version": 1, "ids": ids}))
    return settings


def _conf(settings: Settings, path: str) -> str:
    return (settings.mountpoint / "nodes" / path).read_text()


def test_guests_of_this_node(settings: Settings) -> None:
    warnings: list[str] = []
    assert local_guests(Cfs(settings), "n1", warnings.append) == [
        LocalGuest(vmid=100, kind="qemu", onboot=True, startup=Startup(2, 5)),
        LocalGuest(vmid=101, kind="lxc"),
        LocalGuest(vmid=103, kind="qemu", template=True),
    ]
    assert warnings == ["guest 101: unable to parse startup options: 'first'"]


@pytest.mark.parametrize(
    ("text", "found"),
    [
        ("scsi0: nas:100/vm-100-disk-0.raw,size=4G\n", True),
        ("scsi0:nas:100/vm-100-disk-0.raw\n", True),
        ("\ufeffscsi0:\tfile=nas:100/vm-100-disk-0.raw\r\n", True),
        ("cores: 1\n\n[before]\nide2:  media=cdrom, file=nas:iso/a.iso\n", True),
        ("cicustom: user=nas:snippets/u.yml\n", True),
        ("#old: nas:100/vm-100-disk-0.raw\nscsi0: other-nas:100/vm-100-disk-0.raw\n", False),
        ("cores: 1\n\n[before]\ndescription: nas: full\n", False),
    ],
)
def test_guests_with_volumes_on_a_storage(settings: Settings, text: str, found: bool) -> None:
    (settings.mountpoint / "nodes/n1/qemu-server/100.conf").write_text(text)
    assert guests_on_storage(Cfs(settings), "nas") == ([100] if found else [])


def test_managed_ones(settings: Settings) -> None:
    assert managed_guests(Cfs(settings)) == set()
    (settings.mountpoint / "ha").mkdir()
    (settings.mountpoint / "ha/resources.cfg").write_text("vm: 100\n\tstate started\n")
    assert managed_guests(Cfs(settings)) == {100}


def test_left_over_locks_go_and_nothing_else(settings: Settings) -> None:
    warnings: list[str] = []
    remove_backup_locks(settings, Cfs(settings), "n1", warnings.append)
    assert warnings == ["removed left over backup lock from '101'!"]
    assert _conf(settings, "n1/lxc/101.conf") == "onboot: 0\nstartup: first\nmp0: x\n"
    assert _conf(settings, "n2/qemu-server/102.conf") == GUESTS["102"][2]
    assert _conf(settings, "n1/qemu-server/103.conf") == GUESTS["103"][2]
    remove_backup_locks(settings, Cfs(settings), "n1", warnings.append)
    assert len(warnings) == 1


@pytest.mark.parametrize("path", ["/var/run/vzdump.lock", "/run/lock/lxc/pve-config-101.lock"])
def test_locks_of_a_backup_that_runs_stay(
    settings: Settings, monkeypatch: pytest.MonkeyPatch, path: str
) -> None:
    monkeypatch.setattr(local, "LOCK_SECONDS", 0.0)
    lock = settings.at(path)
    lock.parent.mkdir(parents=True)
    warnings: list[str] = []
    with lock.open("w") as held:
        fcntl.flock(held, fcntl.LOCK_EX)
        remove_backup_locks(settings, Cfs(settings), "n1", warnings.append)
    assert len(warnings) == 1
    assert warnings[0].startswith(f"left over backup locks were not removed: can't lock file '{lock}'")
    assert _conf(settings, "n1/lxc/101.conf") == GUESTS["101"][2]


def test_the_lock_of_a_snapshot_is_no_lock() -> None:
    text = "name: x\r\n[snap]\nlock: backup\n"
    assert without_backup_lock(text) == text
    assert without_backup_lock("lock: backup\r\nname: x") == "name: x"
    assert without_backup_lock("lock: backups\nunlock: backup\n") == "lock: backups\nunlock: backup\n"


def test_what_runs_is_seen_and_nothing_is_started(settings: Settings) -> None:
    pidfile = "/run/qemu-server/100.pid"
    for path, text in (
        (pidfile, "4711\n"),
        ("/run/qemu-server/105.pid", "4711\n"),
        ("/run/qemu-server/106.pid", "x/../4711\n"),
        ("/proc/4711/cmdline", f"/usr/bin/kvm\0-id\0100\0-pidfile\0{pidfile}\0"),
        ("/proc/net/unix", "Num: x\n0: 00000002 0 0 1 1 1 @/var/lib/lxc/101/command\n"),
    ):
        settings.at(path).parent.mkdir(parents=True, exist_ok=True)
        settings.at(path).write_text(text)
    power = NoGuests(settings)
    power.begin()

    def runs(vmid: int, kind: str) -> bool:
        return power.is_running(LocalGuest(vmid=vmid, kind=kind))

    assert [runs(vmid, "qemu") for vmid in (100, 101, 105, 106)] == [True, False, False, False]
    assert [runs(vmid, "lxc") for vmid in (100, 101)] == [False, True]
    with pytest.raises(GuestError, match="cannot start containers"):
        power.start(LocalGuest(vmid=101, kind="lxc"))
    with pytest.raises(GuestError, match="cannot stop containers"):
        power.shut_down(LocalGuest(vmid=101, kind="lxc"), 1, force=True)
