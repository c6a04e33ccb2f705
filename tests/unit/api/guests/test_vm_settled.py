"""What is left of a migration that broke off, when the guest's file went another way. No QEMU runs here."""

from __future__ import annotations

import pytest

from quorate.guests.migration.created import announce_import, announce_volume
from quorate.guests.migration.incoming import Incoming, Stage
from quorate.guests.migration.protocol import Answer, MigrationError, Place
from quorate.guests.migration.records import Arriving, Outgoing
from quorate.guests.migration.recovery import settle_interrupted
from quorate.guests.migration.vm.target import Destination
from quorate.guests.migration.vm.task import settle_record
from quorate.node.host import Host
from quorate.storage.storages import Storages
from tests.support.guests.vm_api import api as api, create
from tests.unit.api.cluster_world import Api

DISK = "disks:100/vm-100-disk-0.raw"


@pytest.mark.parametrize("removed", [False, True])
def test_disks_of_a_guest_that_is_on_neither_node_are_kept(
    api: Api, capsys: pytest.CaptureFixture[str], removed: bool
) -> None:
    """Its node failed in the migration, and somebody moved the guest's file to a third one."""
    create(api)
    host = Host(settings=api.settings, node="n1")
    file = api.settings.mountpoint / "nodes/n1/qemu-server/100.conf"
    record = {"address": "192.0.2.3", "running": True, "local": [DISK], "may_have_moved": True}
    Outgoing(vmid=100, target="n3", **record).save(api.settings)
    if removed:
        file.unlink()
    else:
        file.rename(api.settings.mountpoint / "nodes/n2/qemu-server/100.conf")
    said: list[str] = []
    assert settle_record(host, 100, said.append) is Place.OTHER
    assert Storages(host).info(DISK).size > 0
    assert f"Once nobody needs the disk: pvesm free {DISK}" in capsys.readouterr().err
    assert said[-1] == "VM 100 is on neither of the two nodes"
    assert Outgoing.load(api.settings, 100) is None


def test_a_guest_whose_disks_are_not_there_has_not_arrived(api: Api) -> None:
    """Its node failed in the migration, the target gave it up, and somebody moved the guest's file there."""
    create(api)
    nodes = api.settings.mountpoint / "nodes"
    file = nodes / "n1/qemu-server/100.conf"
    file.write_text(f"{file.read_text()}lock: migrate\n")
    file.rename(nodes / "n2/qemu-server/100.conf")
    target = Incoming(Destination(Host(settings=api.settings, node="n2"), 100), running=False)
    storages = api.settings.mountpoint / "storage.cfg"
    before = storages.read_text()
    storages.write_text(f"{before}\tnodes n1\n")
    with pytest.raises(MigrationError, match=f"moved there by hand, without {DISK}"):
        target.resume()
    assert "lock: migrate\n" in (nodes / "n2/qemu-server/100.conf").read_text()
    storages.write_text(before)
    assert target.resume() is Answer.RUNNING


def test_a_storage_that_is_not_mounted_hinders_no_migration(api: Api) -> None:
    """An evacuation at night must not fail for a drive that somebody has taken out."""
    create(api)
    with (api.settings.mountpoint / "storage.cfg").open("a") as storages:
        storages.write("\ndir: usb\n\tpath /usb\n\tis_mountpoint yes\n\tcontent images\n")
    mounts = api.settings.at("/proc/mounts")
    mounts.parent.mkdir()
    mounts.write_text("")
    host = Host(settings=api.settings, node="n1")
    target = Destination(host, 100)
    target.expect("n2", running=False, was_paused=False)
    Incoming(target, running=False).receive()

    target.free_disks()
    mounts.write_text("/dev/sdb1 /usb ext4 rw 0 0\n")
    announce_volume(host, 100, "disks")
    old, new = (Storages(host).allocate(storage, 100, 1 << 20) for storage in ("usb", "disks"))
    target.free_disks()
    left = [each["volid"] for name in ("disks", "usb") for each in Storages(host).volumes(name)]
    assert left == [DISK, old]
    assert new not in left


def test_failed_migration_frees_only_the_volumes_that_it_has_created(api: Api, capsys) -> None:
    create(api)
    host = Host(settings=api.settings, node="n1")
    target = Destination(host, 100)
    target.expect("n2", running=False, was_paused=False)
    Incoming(target, running=False).receive()
    announce_import(host, DISK, allow_rename=True)
    Storages(host).allocate("disks", 100, 1 << 20)
    copy = Storages(host).allocate("disks", 100, 1 << 20)  # an admin's, before the target has cleaned up
    target.free_disks()
    assert [each["volid"] for each in Storages(host).volumes("disks")] == [DISK, copy]
    assert f"'pvesm free {copy}'" in capsys.readouterr().out


@pytest.mark.parametrize("stage", [Stage.RECEIVING, Stage.HELD])
def test_a_guest_that_was_taken_over_by_hand_stays_where_it_is(api: Api, stage: Stage) -> None:
    """Its node failed in the migration, and this one had no quorum for hours. Then somebody moved the guest's
    file here, unlocked it and gave it disks. At the next start of this node nothing may undo that."""
    create(api)
    host = Host(settings=api.settings, node="n1")
    Arriving(vmid=100, source="n2", running=True, stage=stage).save(api.settings)
    before, warned = (api.settings.mountpoint / "nodes/n1/qemu-server/100.conf").read_text(), list[str]()
    settle_interrupted(host, warned.append)
    assert (api.settings.mountpoint / "nodes/n1/qemu-server/100.conf").read_text() == before
    assert Storages(host).info(DISK).size > 0
    assert (Arriving.load(api.settings, 100), warned) == (None, [])
