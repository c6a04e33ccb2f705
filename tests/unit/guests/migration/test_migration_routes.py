"""Names, formats and streams between storage types, and what HA and migration refuse beforehand."""

from __future__ import annotations

from itertools import product

import pytest

from quorate.config.guest import GuestFile
from quorate.config.storage import parse_storages
from quorate.guests.migration.disks import rename_volumes
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.migration.routes import find_route
from quorate.guests.migration.vm.blockers import node_blockers
from quorate.node.host import Host
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages

KNOWN = parse_storages(
    "btrfs: btrfs\n\tpath /btrfs\n\n"
    "lvmthin: thin\n\tvgname vg\n\tthinpool data\n\n"
    "lvm: thick\n\tvgname vg\n\n"
    "lvm: san\n\tvgname san\n\tshared 1\n\n"
    "zfspool: zfs\n\tpool tank\n\n"
    "rbd: rbd\n\tmonhost 10.77.0.1\n\n"
    "iscsi: lun\n\tportal 10.77.0.1\n\ttarget iqn.2026-01.lab:lun\n"
)
DISKS = {
    **{name: f"{name}:100/vm-100-disk-3.raw" for name in ("local", "btrfs")},
    **{name: f"{name}:vm-100-disk-3" for name in ("thin", "thick", "zfs", "rbd")},
}
QCOW2 = "local:100/vm-100-disk-3.qcow2"


def route(volume, storage, *, needed=False, stored=False):
    storages = Storages(Host(node="n1"), KNOWN)
    return find_route(storages, volume, storage, "n2", needs_snapshots=needed, has_snapshots=needed or stored)


def test_every_type_reaches_every_other_under_that_type_s_name():
    for source, target in product(DISKS, repeat=2):
        found = route(DISKS[source], target)
        assert (found.volume, found.with_snapshots) == (DISKS[target], False)
        assert "raw+sparse" in found.streams


@pytest.mark.parametrize(
    ("volume", "storage", "expected"),
    [
        (QCOW2, "local", QCOW2),
        (QCOW2, "thin", DISKS["thin"]),
        ("local:100/vm-100-cloudinit.qcow2", "zfs", "zfs:vm-100-cloudinit"),
        ("thin:vm-100-state-warm", "local", "local:100/vm-100-state-warm.raw"),
        ("local:100/imported.vmdk", "thin", "thin:vm-100-disk-0"),
        ("local:100/base-100-disk-1.qcow2", "thin", "thin:base-100-disk-1"),
        ("thin:base-100-disk-1", "thick", "thick:vm-100-disk-1"),
    ],
)
def test_name_and_format_are_translated(volume, storage, expected):
    assert route(volume, storage).volume == expected


def test_snapshots_travel_only_in_their_own_stream():
    carried = {
        (QCOW2, "local"): "qcow2+sparse",
        (DISKS["zfs"], "zfs"): "zfs",
        (DISKS["btrfs"], "btrfs"): "btrfs",
    }
    for volume, storage in product((QCOW2, DISKS["zfs"], DISKS["btrfs"]), ("thin", "zfs", "btrfs", "local")):
        if (volume, storage) == (QCOW2, "btrfs"):
            continue  # it holds qcow2 files like a directory
        stream = carried.get((volume, storage))
        assert route(volume, storage, stored=True).with_snapshots == bool(stream)
        if stream:
            assert route(volume, storage, needed=True).streams[0] == stream
        else:
            with pytest.raises(MigrationError, match=f"snapshots cannot be copied to storage '{storage}'"):
                route(volume, storage, needed=True)


def test_storage_that_cannot_allocate_is_no_target():
    with pytest.raises(StorageError, match="cannot allocate"):
        route(QCOW2, "lun")


def test_renamed_drive_gets_its_real_size_and_loses_a_wrong_format():
    file = GuestFile(f"scsi0: {QCOW2},discard=on,format=qcow2,size=33M\nunused0: {DISKS['local']}\n")
    renamed = {QCOW2: "thin:vm-100-disk-0", DISKS["local"]: "thin:vm-100-disk-1"}
    rename_volumes(file, renamed, dict.fromkeys(renamed, 36 << 20))
    assert file.to_text() == "scsi0: thin:vm-100-disk-0,discard=on,size=36M\nunused0: thin:vm-100-disk-1\n"


@pytest.mark.parametrize(
    ("volume", "snapshot", "recovery", "reason"),
    [
        ("san:vm-100-disk-0", False, True, None),
        ("rbd:base-900-disk-0/vm-100-disk-0", True, True, None),
        ("lun:0.0.1.scsi-3600", False, True, None),
        (DISKS["thick"], False, True, "has local disks"),
        (DISKS["thin"], False, False, None),
        (DISKS["zfs"], True, False, None),
        (DISKS["thin"], True, False, "non-migratable snapshot exists"),
        ("zfs:base-900-disk-0/vm-100-disk-0", False, False, "it is a clone of 'base-900-disk-0'"),
    ],
)
def test_placement_follows_the_storage(volume, snapshot, recovery, reason):
    line = f"scsi0: {volume}\n"
    file = GuestFile(line + (f"\n[old]\n{line}" if snapshot else ""), 100)
    blockers = node_blockers(file, KNOWN, ["n2"], owner="n1", recovery=recovery)
    assert blockers == {} if reason is None else reason in blockers["n2"]
