"""Changes of a VM's configuration wait in its pending section, or apply at once (guests 1.4)."""

from __future__ import annotations

import pytest

from quorate.config.guest import GuestFile
from quorate.guests.qemu.config.changes import (
    apply_pending,
    check_keys,
    new_media,
    pending_entries,
    put_pending,
)
from quorate.schema import ApiError

TEXT = """#Web server
agent: 1
cores: 2
name: web
scsi0: local:106/vm-106-disk-0.qcow2,size=4G
x-unknown-key: stays
"""


def test_a_running_vm_takes_its_name_at_once_and_its_processors_at_the_next_start() -> None:
    file = GuestFile(TEXT)
    put_pending(file, {"cores": "4", "name": "www"}, delete=["agent"])
    assert apply_pending(file, 106, running=True) == []
    assert "name: www" in file.to_text()
    assert file.to_text().endswith("x-unknown-key: stays\n\n[PENDING]\ncores: 4\ndelete: agent\n")
    assert apply_pending(file, 106, running=False) == []
    assert file.to_text() == TEXT.replace("agent: 1\n", "").replace("cores: 2", "cores: 4").replace(
        "web", "www"
    )


@pytest.mark.parametrize("text", ["two\nlines", "a # b", ' "5%": ', "#", "Büro"])
@pytest.mark.parametrize("before", [TEXT, f"{TEXT}description: of an old %76ersion\n"])
def test_notes_may_have_any_text(text: str, before: str) -> None:
    file = GuestFile(before)
    put_pending(file, {"description": text})
    apply_pending(file, 106, running=True)
    again = GuestFile(file.to_text())
    assert again.current.notes == text
    put_pending(again, {}, delete=["description"])
    apply_pending(again, 106, running=True)
    assert again.to_text() == TEXT.partition("\n")[2]


def test_notes_that_another_program_left_pending() -> None:
    left = f"{TEXT}\n[PENDING]\ndescription: two%0Alines\n"
    file = GuestFile(left)
    apply_pending(file, 106, running=False)
    assert file.current.notes == "two\nlines"
    file = GuestFile(left)
    put_pending(file, {"description": "new"})
    apply_pending(file, 106, running=False)
    assert file.current.notes == "new"


def test_what_changes_nothing_leaves_the_file_as_it_was() -> None:
    file = GuestFile(TEXT)
    put_pending(file, {"cores": "2"}, delete=["balloon"])
    assert file.to_text() == TEXT
    put_pending(file, {"cores": "4"})
    put_pending(file, {}, revert=["cores"])
    assert file.to_text() == TEXT


def test_a_disk_that_is_removed_is_kept_as_unused_and_then_removed_for_good() -> None:
    file = GuestFile(TEXT)
    put_pending(file, {}, delete=["scsi0"])
    assert apply_pending(file, 106, running=False) == []
    assert file.current.values["unused0"] == "local:106/vm-106-disk-0.qcow2"
    put_pending(file, {}, delete=["unused0"])
    assert apply_pending(file, 106, running=False) == ["local:106/vm-106-disk-0.qcow2"]


@pytest.mark.parametrize(
    ("volume", "own"),
    [
        ("local:106/vm-106-disk-1.raw", True),
        ("local:105/base-105-disk-0.qcow2/106/vm-106-disk-1.qcow2", True),
        ("local-lvm:vm-106-disk-1", True),
        ("local:105/vm-105-disk-0.raw", False),
        ("local-lvm:vm-105-disk-0", False),
        ("local:iso/rescue.img", False),
    ],
)
def test_what_belongs_to_others_is_never_removed_with_a_drive(volume: str, own: bool) -> None:
    """Admins attach another VM's disk to look into it."""
    for keys in (["!scsi1"], ["scsi1", "unused0"]):
        file, doomed = GuestFile(f"{TEXT}scsi1: {volume},size=4G\n"), []
        for key in keys:
            put_pending(file, {}, delete=[key])
            doomed += apply_pending(file, 106, running=False)
        assert doomed == ([volume] if own else [])
        assert file.to_text() == TEXT


@pytest.mark.parametrize(
    "line",
    [
        "local:106/vm-106-disk-0.qcow2,size=4G",
        "file=local:106/vm-106-disk-0.qcow2",
        "size=4G,file=local:106/vm-106-disk-0.qcow2",
        "cache=none, local:106/vm-106-disk-0.qcow2, cache=none",
    ],
)
def test_a_disk_that_a_snapshot_needs_is_not_removed(line: str) -> None:
    file = GuestFile(f"{TEXT}\n[before]\nscsi0: {line}\n")
    put_pending(file, {}, delete=["!scsi0"])
    assert apply_pending(file, 106, running=False) == []


def test_pending_changes_are_listed_beside_what_is() -> None:
    file = GuestFile("agent: 1\ncores: 2\n")
    put_pending(file, {"cores": "4", "memory": "64"}, delete=["agent"])
    assert pending_entries(file) == [
        {"key": "agent", "value": "1", "delete": 1},
        {"key": "cores", "value": 2, "pending": 4},
        {"key": "memory", "pending": "64"},
    ]


@pytest.mark.parametrize(
    ("given", "delete", "revert", "errors"),
    [
        (["cores"], ["cores"], [], {"delete": "you can't use '-cores' and -delete cores' at the same time"}),
        (["cores"], [], ["cores"], {"revert": "you can't use '-cores' and -revert cores' at the same time"}),
        (
            [],
            ["cores"],
            ["cores"],
            {"revert": "you can't use '-delete cores' and -revert cores' at the same time"},
        ),
        ([], ["colour"], [], {"delete": "unknown option 'colour'"}),
    ],
)
def test_contradictions_are_refused(
    given: list[str], delete: list[str], revert: list[str], errors: dict[str, str]
) -> None:
    with pytest.raises(ApiError) as refused:
        check_keys(given, delete, revert)
    assert refused.value.errors == errors


def test_another_disc_needs_no_start() -> None:
    file = GuestFile("ide2: local:iso/a.iso,media=cdrom\nscsi0: local:106/vm-106-disk-0.raw\n")
    put_pending(file, {"ide2": "none,media=cdrom", "scsi0": "local:106/vm-106-disk-1.raw"})
    assert {key: drive.file for key, drive in new_media(file).items()} == {"ide2": "none"}
    apply_pending(file, 106, running=True, done=["ide2"])
    assert (file.current.values["ide2"], "ide2" in file["pending"].values) == ("none,media=cdrom", False)
    assert "scsi0" in file["pending"].values
