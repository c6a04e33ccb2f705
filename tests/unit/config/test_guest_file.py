"""A guest's file: its sections, and what a change leaves alone."""

import pytest
from hypothesis import given, strategies as st

from quorate.config.guest import GuestFile, path_of
from quorate.guests.core.config.sizing import boot_devices, container, mistakes, virtual_machine
from quorate.guests.core.local import without_backup_lock
from quorate.guests.qemu.config.drives import volumes

TEXT = """\
#Web server%3A do not delete
agent: 1
cores:  2
lock: backup
lxc.mount.entry = a b
memory: 1024
name: web

[PENDING]
cores: 4
delete: agent

[before]
cores: 1
lock: backup
"""


def test_sections():
    file = GuestFile(TEXT)
    assert list(file) == ["pending", "before"]
    assert file.current.notes == "Web server: do not delete"
    assert file.current.values["cores"] == "2"
    assert dict(file["pending"].values) == {"cores": "4", "delete": "agent"}
    with pytest.raises(KeyError):
        file["after"]
    assert path_of("n1", "qemu", 100) == "nodes/n1/qemu-server/100.conf"


OLD = """\
boot: dc
description: B%C3%BCro%0Asecond floor
bootdisk: ide0
cdrom: debian.iso
ide0: vm-100-disk-1.qcow2,size=8G
ide1: /dev/sdb
ide3: cdrom,media=cdrom
smp: 2

  [before]
cdrom: none
ide0: vm-100-disk-1.qcow2
lock: backup
"""


def test_as_old_versions_wrote_it():
    file = GuestFile(OLD, 100)
    assert file.current.notes == "Büro\nsecond floor"
    values = dict(file.current.values)
    assert values.pop("description")
    assert values == {
        "boot": "dc",
        "bootdisk": "ide0",
        "ide2": "local:iso/debian.iso,media=cdrom",
        "ide0": "local:100/vm-100-disk-1.qcow2,size=8G",
        "ide1": "/dev/sdb",
        "ide3": "cdrom,media=cdrom",
        "sockets": "2",
    }
    assert boot_devices(values) == ["ide2", "ide0"]
    assert dict(file["before"].values)["ide2"] == "none,media=cdrom"
    assert virtual_machine(100, OLD).maxcpu == 2
    assert virtual_machine(100, OLD).maxdisk == 8 << 30
    # A disk that is known is no orphan, which somebody would remove
    assert dict(volumes(file["before"].values)) == {"ide0": "local:100/vm-100-disk-1.qcow2"}

    file.current.values.update(values)
    assert file.to_text() == OLD
    file.current.values["ide2"] = "none,media=cdrom"
    assert file.to_text() == OLD.replace("debian.iso", "none,media=cdrom")
    assert GuestFile(file.to_text(), 100).current.values["ide2"] == "none,media=cdrom"


def test_quotes():
    text = 'args: "-device x"\nname: "web"\ntags: "\n'
    assert dict(GuestFile(text).current.values) == {"args": '"-device x"', "name": "web", "tags": '"'}
    assert virtual_machine(100, text).name == "web"
    assert (
        GuestFile('scsi0: "local:100/a.raw,size=1G"\n', 100).current.values["scsi0"]
        == "local:100/a.raw,size=1G"
    )


def test_comments_and_capitals():
    text = "bios: OVMF\nboot: order=scsi0 # first\ncipassword: a #b\nmemory: 2048 # more\nname: Web\n"
    expected = {"bios": "ovmf", "boot": "order=scsi0", "cipassword": "a #b", "memory": "2048", "name": "Web"}
    file = GuestFile(text)
    assert dict(file.current.values) == expected
    file.current.values["memory"] = "2048"
    assert file.to_text() == text


def test_a_section_that_is_there_twice_is_told():
    text = "cores: 1\n\n[snap]\ncores: 2\n\n[snap]\ncores: 3\n"
    assert GuestFile(text)["snap"].values["cores"] == "3"
    told = "file '100.conf' line 3 - section 'snap' stands there again below, where it counts"
    assert mistakes(GuestFile(text), "100.conf") == [told]


def test_a_change_leaves_the_rest():
    file = GuestFile(TEXT)
    file.current.values["cores"] = "3"
    file.current.values["balloon"] = "0"
    del file["pending"].values["delete"]
    expected = TEXT.replace("cores:  2", "balloon: 0\ncores:  3").replace("delete: agent\n", "")
    assert file.to_text() == expected


def test_a_lock_that_a_backup_left():
    assert without_backup_lock(TEXT) == TEXT.replace("lock: backup\n", "", 1)
    other = TEXT.replace("lock: backup", "lock: migrate", 1)
    assert without_backup_lock(other) == other


def test_as_editors_leave_it():
    clean = "name: web\nmemory: 1024\ncores: 2\nscsi0: local:100/x,size=4G\n[pending]\ncores: 4\n"
    for text in ("\ufeff" + clean, clean.replace("\n", "\r\n"), clean.replace(": ", ":\t"), "\n" + clean):
        assert virtual_machine(100, text) == virtual_machine(100, clean)
        assert container(100, text) == container(100, clean)


@given(st.text(st.sampled_from("ab:#%[] \n\r\x0c\u2028\ufeff"), max_size=60))
def test_any_text_survives(text):
    assert GuestFile(text).to_text() == text
