"""``POST .../content/{volume}``: copies of volumes on one node, and uploads of a local file."""

import pytest

from quorate.api.operations.nodes.storage import importing, upload as storage_upload
from tests.support.guests import disk_import, vm_api
from tests.support.guests.disk_import import DATA, content, disks, make_image
from tests.support.guests.vm_api import refusal

node_api, importing_api = vm_api.api, disk_import.api  # fixtures
DISK = "/nodes/n1/storage/disks/content/100/vm-100-disk-0.qcow2"


@pytest.fixture
def api(importing_api, monkeypatch):
    monkeypatch.setattr(importing, "start_worker", lambda *args: args[3](None) or "UPID:done")
    importing_api.settings.at("/disks/images/100").mkdir(parents=True)
    make_image(importing_api.settings.at("/disks/images/100/vm-100-disk-0.qcow2"), "qcow2")
    return importing_api


def test_disk_is_copied_in_the_format_of_its_new_name_and_replaces_nothing(api):
    api("POST", DISK, target="9999/vm-9999-disk-0.raw", target_node="n1")
    assert content(api, 9999) == DATA
    assert "already exists" in refusal(api, "POST", DISK, target="disks:9999/vm-9999-disk-0.raw")
    assert content(api, 9999) == DATA


@pytest.mark.parametrize("target", ["../x", "files:iso/a.iso", "101/base-101-disk-0.raw", "101/vm-102-x.raw"])
def test_invalid_target_is_refused(api, target):
    assert "not a valid name" in refusal(api, "POST", DISK, target=target)
    assert disks(api) == ["vm-100-disk-0.qcow2"]


def test_iso_image_is_copied_and_replaces_nothing(api):
    directory = api.settings.at("/files/template/iso")
    directory.mkdir(parents=True)
    (directory / "a.iso").write_bytes(DATA)
    path = "/nodes/n1/storage/files/content/iso/a.iso"
    api("POST", path, target="iso/b.iso")
    assert "already exists" in refusal(api, "POST", path, target="iso/b.iso")
    assert {file.name: file.read_bytes() for file in directory.iterdir()} == {"a.iso": DATA, "b.iso": DATA}


def test_only_root_uploads_a_file_of_the_node(api, monkeypatch):
    monkeypatch.setattr(storage_upload, "start_worker", importing.start_worker)
    users = api.settings.mountpoint / "user.cfg"
    users.write_text(users.read_text() + "acl:1:/:bob@pve:Administrator:\n")
    file = api.settings.at("/var/tmp/pveupload-1a")
    file.parent.mkdir(parents=True)
    file.write_bytes(DATA)
    path = "/nodes/n1/storage/files/upload"
    given = {"content": "iso", "filename": "a.iso", "tmpfilename": "/var/tmp/pveupload-1a"}
    assert "only root@pam" in refusal(api, "POST", path, user="bob@pve", **given)
    api("POST", path, **given)
    assert (api.settings.at("/files/template/iso/a.iso").read_bytes(), file.exists()) == (DATA, False)
