"""How a prediction queries storages, and which files it finds in QEMU's command line."""

import shlex
import subprocess
import threading
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest

from quorate.base.settings import Settings
from quorate.guests.core import start_probe
from quorate.guests.core.errors import GuestError
from quorate.guests.core.start_check import StorageOutageError
from quorate.guests.qemu.run.check import Request, plan_start
from quorate.guests.qemu.run.input_files import input_files
from quorate.node.host import Host
from quorate.storage.backends.files.directory import DirectoryDriver
from quorate.storage.location import BlockDevice
from quorate.storage.names import StorageError, VolumeMissingError

VOLUMES = [f"local:{vmid}/vm-{vmid}-disk-0.raw" for vmid in range(100, 110)]


@pytest.fixture
def survey(tmp_path):
    return start_probe.Survey(Host(settings=Settings(root=tmp_path), node="n1"))


def test_hanging_storage_is_queried_once(survey, monkeypatch):
    end, calls = threading.Event(), []
    monkeypatch.setattr(start_probe, "STORAGE_TIMEOUT", 0.05)
    monkeypatch.setattr(DirectoryDriver, "check_serving", lambda _: (calls.append(1), end.wait(60)))
    for volid in VOLUMES:
        with pytest.raises(StorageOutageError, match="storage 'local' did not respond"):
            survey.volume(volid)
    end.set()
    assert len(calls) <= 1


def test_image_must_be_accessible(survey, tmp_path, monkeypatch):
    image = tmp_path / "var/lib/vz/images/100/vm-100-disk-0.raw"
    image.parent.mkdir(parents=True)
    image.touch()
    monkeypatch.setattr(DirectoryDriver, "check_serving", lambda _: None)
    monkeypatch.setattr("os.access", lambda *_: False)
    with pytest.raises(StorageError, match=r"disk-0\.raw' is not writable"):
        survey.volume(VOLUMES[0], writable=True)


@pytest.mark.parametrize("is_replica", [True, False])
def test_linked_clone_needs_its_base_unless_it_has_arrived_as_a_full_disk(
    survey, tmp_path, monkeypatch, is_replica
):
    (image := tmp_path / "var/lib/vz/images/101/vm-101-disk-0.qcow2").parent.mkdir(parents=True)
    backing = [] if is_replica else ["-u", "-F", "raw", "-b", "../100/base-100-disk-0.raw"]
    subprocess.run(["qemu-img", "create", "-q", "-f", "qcow2", *backing, image, "1M"], check=True)
    monkeypatch.setattr(DirectoryDriver, "check_serving", lambda _: None)
    with nullcontext() if is_replica else pytest.raises(VolumeMissingError, match="base-100"):
        survey.volume("local:100/base-100-disk-0.raw/101/vm-101-disk-0.qcow2")


def test_block_storage_is_listed_once_and_no_volume_is_activated(survey, monkeypatch):
    listings = [[{"volid": volid} for volid in VOLUMES[1:]]]
    monkeypatch.setattr(DirectoryDriver, "check_serving", lambda _: None)
    monkeypatch.setattr(DirectoryDriver, "location", lambda *_: BlockDevice(Path("/dev/none")))
    monkeypatch.setattr(DirectoryDriver, "list_volumes", lambda _: listings.pop())
    for method in ("activate_volume", "map_volume", "lock"):
        monkeypatch.setattr(DirectoryDriver, method, None)
    for volid in VOLUMES[1:]:
        survey.volume(volid)
    with pytest.raises(VolumeMissingError):
        survey.volume(VOLUMES[0])


@pytest.mark.parametrize(
    ("arguments", "files"),
    [
        ("-drive file=/a,,b,id=drive-scsi0", [("scsi0", "/a,b")]),
        ("--kernel /k -append 'root=/dev/sda init=/x'", [("", "/k")]),
        ("-acpitable file=/a:/b", [("", "/a"), ("", "/b")]),
        ("-chardev serial,id=serial0,path=/dev/ttyS0", [("serial0", "/dev/ttyS0")]),
        ("-chardev file,id=log,path=/new -serial file:/new -D /new -object filter-dump,file=/new", []),
        ("-drive file=nbd://host/disk -drive file=/dev/fdset/1", []),
    ],
)
def test_only_input_files_are_required(arguments, files):
    assert list(input_files(shlex.split(arguments))) == files


@pytest.mark.parametrize("refusing", ["storage", "image"])
def test_incoming_vm_is_refused_if_it_could_not_write(survey, tmp_path, monkeypatch, refusing):
    image = tmp_path / "var/lib/vz/images/100/vm-100-disk-0.raw"
    image.parent.mkdir(parents=True)
    image.touch()
    if refusing == "storage":
        monkeypatch.setattr(DirectoryDriver, "check_writable", Mock(side_effect=StorageError("not writable")))
    else:
        monkeypatch.setattr("os.access", lambda path, *_: path != image)
    with pytest.raises(GuestError, match="not writable"):
        plan_start(survey.host, Request(vmid=100, conf={"scsi0": VOLUMES[0], "kvm": "0"}, incoming="defer"))
