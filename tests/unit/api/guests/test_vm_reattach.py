"""A disk that is detached and attached again is as it was before."""

import pytest

from tests.support.guests.vm_api import ONE, api as api, create

FIRST, SECOND = (f"disks:100/vm-100-disk-{number}.raw" for number in (0, 1))


@pytest.fixture
def change(api):
    """Change VM 100, which boots from two disks, and return its config."""

    def put(**given):
        api("PUT", f"{ONE}/config", **given)
        return api("GET", f"{ONE}/config")

    disks = {"scsi0": "disks:1,cache=writeback,serial=abc,ssd=1,vendor=ACME", "scsi1": "disks:1"}
    create(api, **disks, boot="order=scsi0;scsi1;net0")
    return put


@pytest.mark.parametrize("attached", [("scsi0", "scsi1"), ("scsi1", "scsi0")])
def test_disks_get_their_options_and_boot_positions_back(api, change, attached):
    before = api("GET", f"{ONE}/config")
    change(delete="scsi0")
    detached = change(delete="scsi1")
    assert (detached["unused0"], detached["boot"]) == (FIRST, "order=net0")
    for key in attached:
        after = change(**{key: {"scsi0": FIRST, "scsi1": SECOND}[key]})
    assert {**after, "digest": ""} == {**before, "digest": ""}
    assert not [*api.settings.mountpoint.glob("detached-disks/*")]


def test_disk_on_another_bus_gets_the_options_of_that_bus(change):
    change(delete="scsi0")
    config = change(sata0=FIRST)
    assert config["sata0"] == f"{FIRST},cache=writeback,serial=abc,size=1G,ssd=1"
    assert config["boot"] == "order=sata0;scsi1;net0"


def test_client_that_names_options_and_boot_order_reads_them_back(change):
    change(delete="scsi0")
    config = change(scsi0=f"{FIRST},discard=on", boot="order=net0")
    assert (config["scsi0"], config["boot"]) == (f"{FIRST},discard=on,size=1G", "order=net0")


@pytest.mark.parametrize(
    "replacement", [{"scsi0": "disks:1"}, {"virtio0": "disks:1", "boot": "order=virtio0;net0"}]
)
def test_replaced_boot_disk_does_not_boot_again(change, replacement):
    change(delete="scsi0")
    boot = change(**replacement)["boot"]
    assert change(scsi5=FIRST)["boot"] == boot


def test_new_volume_does_not_inherit_from_a_deleted_one_of_its_name(api, change):
    change(delete="scsi0")
    assert {entry.get("former-key") for entry in api("GET", f"{ONE}/pending")} == {"scsi0", None}
    change(delete="unused0")
    content = "/nodes/n1/storage/disks/content"
    assert api("POST", content, vmid="100", filename="vm-100-disk-0.raw", size="1G") == FIRST
    config = change(scsi0=FIRST)
    assert (config["scsi0"], config["boot"]) == (f"{FIRST},size=1G", "order=scsi1;net0")
