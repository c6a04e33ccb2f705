"""``move_disk`` with ``target-vmid``: a disk goes to another VM, and no crash loses it or doubles it."""

import contextlib
import os
from pathlib import Path

import pytest

from quorate.cfs.client import Cfs
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.volumes.handover import Handover
from quorate.guests.qemu.config.configuration import read_config
from quorate.guests.qemu.config.drives import volumes
from quorate.schema import ApiError
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages
from tests.support.guests.disk_import import host_of
from tests.support.guests.vm_api import api as node_api, refusal, text_of  # noqa: F401 - a fixture

MOVE = "/nodes/n1/qemu/100/move_disk"
OLD, NEW = "disks:100/vm-100-disk-0.raw", "disks:101/vm-101-disk-1.raw"
REQUEST = {"disk": "scsi0", "target-vmid": "101", "target-disk": "sata1"}


@pytest.fixture
def api(request, monkeypatch):
    api = request.getfixturevalue("node_api")
    monkeypatch.setattr(Cfs, "guests", Cfs.guests_fresh)
    api("POST", "/nodes/n1/qemu", vmid="100", scsi0="disks:0.001,discard=on,product=abc", net0="virtio")
    api("POST", "/nodes/n1/qemu", vmid="101", scsi0="disks:0.001")
    with api.settings.at("/disks/images/100/vm-100-disk-0.raw").open("r+b") as disk:
        disk.write(b"guest data")
    return api


def append(api, vmid, text):
    with (api.settings.mountpoint / f"nodes/n1/qemu-server/{vmid}.conf").open("a") as file:
        file.write(text)


def holders(api):
    """List the VMs and keys whose volume has the disk's data."""
    found = []
    for vmid in (100, 101):
        for key, volume in volumes(read_config(host_of(api), vmid).current.values):
            with (
                contextlib.suppress(FileNotFoundError),
                Path(Storages(host_of(api)).path(volume)).open("rb") as disk,
            ):
                found += [(vmid, key)] if disk.read(10) == b"guest data" else []
    return found


def test_disk_moves_with_the_options_that_its_new_bus_supports(api):
    api("POST", MOVE, **REQUEST)
    assert holders(api) == [(101, "sata1")]
    assert f"sata1: {NEW},discard=on,size=1052K\n" in text_of(api, 101)
    assert "boot: order=net0\n" in text_of(api)
    assert "unused" not in text_of(api) + text_of(api, 101)


def test_unused_disk_keeps_its_key_by_default(api):
    api("PUT", "/nodes/n1/qemu/100/config", delete="scsi0")
    api("POST", MOVE, disk="unused0", **{"target-vmid": "101"})
    assert holders(api) == [(101, "unused0")]
    assert f"unused0: {NEW}\n" in text_of(api, 101)


@pytest.mark.parametrize(
    ("vmid", "text", "change", "message"),
    [
        (100, "", {"target-disk": "scsi0"}, "already in use"),
        (100, "", {"target-disk": "efidisk0"}, "different kinds"),
        (100, "", {"target-vmid": "102"}, "does not exist"),
        (100, "", {"target-digest": "0" * 40}, "checksum mismatch"),
        (100, "", {"storage": "disks"}, "verification failed"),
        (100, "protection: 1\n", {}, "protection"),
        (100, f"\n[old]\nscsi0: {OLD}\n", {}, "snapshot 'old' also uses"),
        (100, "scsi1: disks:101/vm-101-disk-0.raw\n", {"disk": "scsi1"}, "does not belong to VM 100"),
        (101, f"scsi5: {OLD}\n", {}, "guest 101 also uses"),
        (101, "lock: backup\n", {}, "locked"),
        (101, "template: 1\n", {}, "template"),
    ],
)
def test_refused_reassignment_changes_nothing(api, vmid, text, change, message):
    append(api, vmid, text)
    before = text_of(api), text_of(api, 101), holders(api)
    assert message in refusal(api, "POST", MOVE, **{**REQUEST, **change})
    assert (text_of(api), text_of(api, 101), holders(api)) == before


def test_reassignment_needs_the_disk_privilege_on_both_vms(api):
    users = api.settings.mountpoint / "user.cfg"
    users.write_text(users.read_text() + "acl:1:/vms/100:bob@pve:PVEVMAdmin:\n")
    assert "/vms/101, VM.Config.Disk" in refusal(api, "POST", MOVE, user="bob@pve", **REQUEST)
    users.write_text(users.read_text() + "acl:1:/vms/101:bob@pve:PVEVMAdmin:\n")
    api("POST", MOVE, user="bob@pve", **REQUEST)
    assert holders(api) == [(101, "sata1")]


def test_failed_rename_restores_both_configs(api, monkeypatch):
    def fail(*_):
        raise StorageError("no space")

    before = text_of(api), text_of(api, 101)
    monkeypatch.setattr(Storages, "rename", fail)
    with pytest.raises(ApiError, match="no space"):
        api("POST", MOVE, **REQUEST)
    assert (text_of(api), text_of(api, 101)) == before


def crash_after(api, monkeypatch, steps):
    """Run the reassignment in a process that dies after this many config writes and renames."""
    ended, alive = os.pipe()
    pid = os.fork()
    if pid == 0:
        victim, done = os.getpid(), []

        def counted(function):
            def step(*args):
                function(*args)
                done.append(function)
                if len(done) == steps and os.getpid() == victim:
                    os._exit(9)

            return step

        try:
            monkeypatch.setattr(ConfigStore, "write", counted(ConfigStore.write))
            monkeypatch.setattr(Storages, "rename", counted(Storages.rename))
            api("POST", MOVE, **REQUEST)
        finally:
            os._exit(0)
    os.close(alive)
    assert os.read(ended, 1) == b""  # the watcher has exited too
    os.close(ended)
    assert os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1]) == 9


@pytest.mark.parametrize(
    ("steps", "holder"),
    [(1, (100, "scsi0")), (2, (100, "unused0")), (3, (101, "unused0")), (4, (101, "unused0"))],
)
def test_power_loss_at_any_step_leaves_the_disk_with_exactly_one_vm(api, monkeypatch, steps, holder):
    monkeypatch.setattr(Handover, "_recover", lambda _: None)
    crash_after(api, monkeypatch, steps)
    assert holders(api) == [holder]


@pytest.mark.parametrize(("steps", "holder"), [(2, (100, "scsi0")), (3, (101, "unused0"))])
def test_killed_task_is_rolled_back_or_finished(api, monkeypatch, steps, holder):
    crash_after(api, monkeypatch, steps)
    assert holders(api) == [holder]
    assert "unused" not in text_of(api, 201 - holder[0])
