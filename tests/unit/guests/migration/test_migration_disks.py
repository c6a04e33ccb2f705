"""What travels how, and what cannot: the rules of guests 10.1."""

from __future__ import annotations

import pytest

from quorate.config.guest import GuestFile
from quorate.config.storage import parse_storages
from quorate.guests.migration.disks import (
    disks_of,
    local_resources,
    missing,
    parse_map,
    plan,
    rename_volumes,
    target_of,
    unavailable,
)

DISK = "local:106/vm-106-disk-0.raw"
STORAGES = parse_storages(
    """dir: shared1
\tpath /mnt/shared1
\tcontent images
\tshared 1

dir: fast
\tpath /fast
\tcontent images
\tnodes n1,n2

dir: isos
\tpath /isos
\tcontent iso
"""
)


def planned(text: str, *, running: bool = True, local: bool = True) -> tuple[list[str], list[str], list[str]]:
    found = plan(disks_of(GuestFile(text), STORAGES), 106, running=running, with_local_disks=local)
    return [disk.file for disk in found.mirrored], [disk.file for disk in found.copied], [*found.refused]


def test_attached_disks_of_a_running_guest_are_mirrored_and_others_copied() -> None:
    text = """scsi0: local:106/vm-106-disk-0.qcow2,size=4G
scsi1: shared1:106/vm-106-disk-0.raw,size=4G
ide2: none,media=cdrom
unused0: fast:106/vm-106-disk-1.raw
virtio0: /dev/sdb,shared=1
virtio1: /dev/sdc,shared=on
"""
    disk, unused = "local:106/vm-106-disk-0.qcow2", "fast:106/vm-106-disk-1.raw"
    assert planned(text) == ([disk], [unused], [])
    assert planned(text, running=False) == ([], [unused, disk], [])


@pytest.mark.parametrize(
    ("line", "file", "reason"),
    [
        ("scsi0: /dev/sdb", "/dev/sdb", "local file/device"),
        ("ide2: local:iso/a.iso,media=cdrom", "local:iso/a.iso", "local cdrom image"),
        (
            "scsi0: local:107/vm-107-disk-0.raw",
            "local:107/vm-107-disk-0.raw",
            "owned by other VM (owner = VM 107)",
        ),
        (
            f"scsi0: {DISK}\n\n[one]\nscsi0: {DISK}",
            DISK,
            (
                "online storage migration not possible if non-replicated snapshot exists"
                " - delete the snapshots, or shut the VM down and migrate it offline"
            ),
        ),
        (
            "scsi0: shared1:106/vm-106-disk-0.raw,snapshot=1",
            "shared1:106/vm-106-disk-0.raw",
            "it discards changes ('snapshot=1'), so they cannot move with the running VM",
        ),
    ],
)
def test_what_cannot_travel(line: str, file: str, reason: str) -> None:
    assert planned(f"{line}\n") == ([], [], [f"can't migrate local disk '{file}': {reason}"])


def test_the_hosts_own_drive_cannot_travel() -> None:
    assert planned("ide2: cdrom,media=cdrom\n")[2] == ["can't migrate local cdrom drive"]


def test_local_disks_of_a_running_guest_need_a_word() -> None:
    _, _, refused = planned(f"scsi0: {DISK}\n", local=False)
    reason = "can't live migrate attached local disks without with-local-disks option"
    assert refused == [f"can't migrate local disk '{DISK}': {reason}"]


def test_storages_that_a_node_lacks() -> None:
    disks = disks_of(GuestFile("scsi0: fast:106/vm-106-disk-0.raw\nscsi1: old:106/a.raw\n"), STORAGES)
    assert unavailable(disks, STORAGES, "n2") == ["old"]
    assert unavailable(disks, STORAGES, "n3") == ["fast", "old"]
    assert list(missing(disks[:1], STORAGES, "n1", "n3", {})) == [
        "storage 'fast' is not available on node 'n3'"
    ]
    assert list(missing(disks[:1], STORAGES, "n1", "n3", {"": "isos"})) == [
        "fast:106/vm-106-disk-0.raw: content type 'images' is not available on storage 'isos'"
    ]


def test_storage_maps() -> None:
    assert parse_map("1") == {}
    mapping = parse_map("fast:local,\n\tother")
    assert [target_of(name, mapping) for name in ("fast", "local")] == ["local", "other"]
    for text, problem in {
        "1,fast": "identity mapping cannot be combined with other mappings",
        "aa,bb": "default target ID can only be provided once",
        "aa:bb,aa:cc": "duplicate mapping for source 'aa'",
        "a/b:cc": "entry 'a/b:cc' contains invalid ID",
    }.items():
        with pytest.raises(ValueError, match=problem):
            parse_map(text)


def test_hardware_of_the_node_binds_a_guest_to_it() -> None:
    conf = {
        "usb0": "spice",
        "usb1": "host=1:2",
        "hostpci0": "01:00",
        "serial0": "socket",
        "serial1": "/dev/ttyS0",
    }
    assert local_resources(conf) == ["hostpci0", "serial1", "usb1"]


def test_new_names_stand_wherever_the_old_ones_did_and_nothing_else_changes() -> None:
    text = """# kept
scsi0: local:106/vm-106-disk-0.qcow2,size=4G
x-unknown: 1

[one]
scsi0: local:106/vm-106-disk-0.qcow2,size=4G
"""
    file = GuestFile(text)
    rename_volumes(file, {"local:106/vm-106-disk-0.qcow2": "fast:106/vm-106-disk-7.qcow2"})
    assert file.to_text() == text.replace("local:106/vm-106-disk-0", "fast:106/vm-106-disk-7")


@pytest.mark.parametrize("running", [False, True])
def test_saved_memory_and_cloud_init_drive_of_a_snapshot_are_copied(running: bool) -> None:
    """Both are raw files, and hold no snapshots themselves."""
    state, cloud = "local:106/vm-106-state-warm.raw", "local:106/vm-106-cloudinit.raw"
    drives = f"scsi0: shared1:106/vm-106-disk-0.qcow2\nide2: {cloud},media=cdrom\n"
    assert planned(f"{drives}\n[warm]\n{drives}vmstate: {state}\n", running=running) == (
        [],
        [cloud, state],
        [],
    )


def test_read_only_disk_is_copied() -> None:
    """The target opens it read-only, so no mirror could write to it."""
    assert planned(f"scsi0: {DISK},ro=1\n") == ([], [DISK], [])


def test_disk_with_two_keys_is_mirrored_once() -> None:
    assert planned(f"scsi0: {DISK}\nunused0: {DISK}\n") == ([DISK], [], [])
