"""A volume cannot be attached under a second name by inventing a base image for it."""

from contextlib import ExitStack

import pytest

from quorate.config.guest import GuestFile
from quorate.guests.core.errors import GuestError
from quorate.guests.lxc.disks.volumes import create_volumes
from quorate.node.host import Host
from tests.support.guests import vm_api
from tests.support.guests.vm_api import create, refusal, text_of

api = vm_api.api  # fixture

VM = "/nodes/n1/qemu/100"
ALIAS = "disks:401/base-401-disk-0.raw/100/vm-100-disk-0.raw"


def test_invented_base_is_refused_for_vms_and_containers(api):
    (api.settings.mountpoint / "storage.cfg").write_text(
        "dir: disks\n\tpath /disks\n\tcontent images,rootdir\n"
    )
    create(api, scsi0="disks:0.001")
    assert "is not a linked clone" in refusal(api, "POST", "/nodes/n1/qemu", vmid="101", scsi0=ALIAS)
    host = Host(settings=api.settings, node="n1")
    with ExitStack() as undo, pytest.raises(GuestError, match="is not a linked clone"):
        create_volumes(host, 101, {"mp0": f"{ALIAS},mp=/x"}, undo, owner=(0, 0))


def test_real_linked_clone_is_accepted(api):
    create(api, scsi0="disks:0.001")
    api("POST", f"{VM}/template")
    api("POST", f"{VM}/clone", newid="101")
    drive = GuestFile(text_of(api, 101)).current.values["scsi0"]
    api("POST", "/nodes/n1/qemu", vmid="102", scsi0=drive)
    assert "base-100-disk-0.raw/101/" in text_of(api, 102)


def test_options_of_an_attached_volume_with_an_outdated_base_can_be_changed(api):
    create(api, scsi0="disks:0.001")
    (api.settings.mountpoint / "nodes/n1/qemu-server/100.conf").write_text(f"scsi0: {ALIAS}\n")
    api("PUT", f"{VM}/config", scsi0=f"{ALIAS},backup=0")
    assert "backup=0" in text_of(api)
