"""Disks of which changes speak that wait for a VM's next start. No QEMU runs here."""

from __future__ import annotations

import pytest

from quorate.config.guest import GuestFile
from quorate.guests.qemu.config import reconfigure
from quorate.node.host import Host
from quorate.storage.storages import Storages
from tests.support.guests.vm_api import api as api, create, text_of
from tests.unit.api.cluster_world import Api

ONE = "/nodes/n1/qemu/100"
NEW = "disks:100/vm-100-disk-1.raw"


def disks(api: Api) -> list[object]:
    """All but the first, which the VM was created with."""
    found = Storages(Host(settings=api.settings, node="n1")).volumes("disks")
    return [each["volid"] for each in found][1:]


@pytest.mark.parametrize("given", [{"scsi1": "disks:0.02"}, {"revert": "scsi1"}, {"delete": "scsi1"}])
def test_a_new_disk_that_a_running_vm_does_not_get_after_all_stays_as_an_unused_one(
    api: Api, monkeypatch: pytest.MonkeyPatch, given: dict[str, str]
) -> None:
    create(api, hotplug="0")
    monkeypatch.setattr(reconfigure, "running_pid", lambda *_: 1)
    api("PUT", f"{ONE}/config", scsi1="disks:0.01")
    api("PUT", f"{ONE}/config", cores="2")
    assert disks(api) == [NEW]
    assert "unused" not in text_of(api)
    api("PUT", f"{ONE}/config", **given)
    assert GuestFile(text_of(api)).current.values["unused0"] == NEW


def test_a_new_disk_that_a_running_vm_does_not_get_is_removed_if_that_is_asked(
    api: Api, monkeypatch: pytest.MonkeyPatch
) -> None:
    create(api, hotplug="0")
    monkeypatch.setattr(reconfigure, "running_pid", lambda *_: 1)
    api("PUT", f"{ONE}/config", scsi1="disks:0.01")
    api("PUT", f"{ONE}/config", delete="scsi1", force="1")
    assert disks(api) == []
    assert NEW not in text_of(api)


def test_new_cloud_init_data_remove_the_disk_that_was_to_go(api: Api) -> None:
    """The VM was killed: what waited for its end still waits."""
    create(api, scsi1="disks:0.01", ide2="disks:cloudinit")
    file = api.settings.mountpoint / "nodes/n1/qemu-server/100.conf"
    file.write_text(f"{file.read_text()}\n[PENDING]\ndelete: !scsi1\n")
    api("PUT", f"{ONE}/cloudinit")
    assert NEW not in text_of(api)
    assert NEW not in disks(api)


@pytest.mark.parametrize("delete", ["0", "1"])
def test_a_changed_drive_goes_with_its_disk_to_another_storage(api: Api, delete: str) -> None:
    """Else the next start would bring back the old disk, as it was before the move, or find none."""
    create(api, hotplug="0")
    with (api.settings.mountpoint / "storage.cfg").open("a") as storages:
        storages.write("\ndir: other\n\tpath /other\n")
    file = api.settings.mountpoint / "nodes/n1/qemu-server/100.conf"
    old = "disks:100/vm-100-disk-0.raw"
    file.write_text(f"{file.read_text()}\n[PENDING]\nscsi0: {old},discard=on,format=raw\n")
    api("POST", f"{ONE}/move_disk", disk="scsi0", storage="other", format="qcow2", delete=delete)
    pending = GuestFile(text_of(api))["pending"].values
    assert pending["scsi0"] == "other:100/vm-100-disk-0.qcow2,discard=on,size=10488K"
    assert ("unused0" in GuestFile(text_of(api)).current.values) == (delete == "0")


def test_a_template_keeps_its_disk_when_a_changed_drive_still_waited(api: Api) -> None:
    create(api, hotplug="0")
    file = api.settings.mountpoint / "nodes/n1/qemu-server/100.conf"
    file.write_text(f"{file.read_text()}\n[PENDING]\nscsi0: disks:100/vm-100-disk-0.raw,discard=on\n")
    api("POST", f"{ONE}/template")
    api("PUT", f"{ONE}/config", name="template")
    assert "\nscsi0: disks:100/base-100-disk-0.raw,discard=on\n" in text_of(api)
