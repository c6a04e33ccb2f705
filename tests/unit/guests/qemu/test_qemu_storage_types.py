"""VMs with disks on volume managers: names, the command line, and the record of activations."""

import pytest

from quorate.base.settings import Settings
from quorate.guests.core.errors import GuestError
from quorate.guests.qemu.config.drives import Drive, image_id, is_own_disk
from quorate.guests.qemu.disks import volumes
from quorate.guests.qemu.host.node_facts import machine_of
from quorate.guests.qemu.run.command import command_line
from quorate.guests.qemu.state.saved_state import storage_for
from quorate.node.host import Host
from quorate.storage.location import RbdImage
from quorate.storage.names import StorageError, VolumeInUseError
from quorate.storage.storages import Storages

STORAGES = """\
dir: local
	path /var/lib/vz
	content iso

lvmthin: local-lvm
	thinpool data
	vgname pve
	content rootdir,images

zfspool: local-zfs
	pool rpool/data
	content images,rootdir

lvm: san
	vgname san
	shared 1
	content images

rbd: ceph
	pool vms
	monhost 10.0.0.1 10.0.0.2:6789
	content images

iscsi: nas
	portal 10.0.0.9
	target iqn.2005-10.org.example:vms
	content images
"""
LUN = "nas:0.0.1.scsi-36589cfc000000"


@pytest.fixture
def host(tmp_path):
    settings = Settings(root=tmp_path)
    settings.mountpoint.mkdir(parents=True)
    (settings.mountpoint / "storage.cfg").write_text(STORAGES)
    return Host(settings=settings, node="n1")


def drive_options(host, key, value, **more):
    argv = command_line(100, {"kvm": "0", key: value, **more}, machine_of(host))
    [drive] = [word for word in argv if f"id=drive-{key}" in word]
    return dict(part.split("=", 1) for part in drive.split(","))


@pytest.mark.parametrize(
    ("value", "path", "aio"),
    [
        ("local-lvm:vm-100-disk-0,discard=on,iothread=1,size=32G", "/dev/pve/vm-100-disk-0", "io_uring"),
        ("local-zfs:base-900-disk-0/vm-100-disk-1,size=8G", "/dev/zvol/rpool/data/vm-100-disk-1", "io_uring"),
        ("san:vm-100-disk-0,size=1T", "/dev/san/vm-100-disk-0", "native"),
        ("san:vm-100-disk-0,cache=writeback", "/dev/san/vm-100-disk-0", "threads"),
        ("san:vm-100-cloudinit,media=cdrom", "/dev/san/vm-100-cloudinit", "threads"),
        (f"{LUN},aio=threads", "/dev/disk/by-id/scsi-36589cfc000000", "threads"),
    ],
)
def test_device_is_opened_as_raw_host_device(host, value, path, aio):
    options = drive_options(host, "scsi0", value)
    assert options["file"].endswith(path)
    assert (options["format"], options["file.driver"], options["aio"]) == ("raw", "host_device", aio)


def test_format_option_cannot_turn_a_raw_device_into_an_image(host):
    with pytest.raises(ValueError, match="'format=qcow2' does not match"):
        drive_options(host, "scsi0", "local-lvm:vm-100-disk-0,format=qcow2")


def test_colon_in_an_rbd_name_is_not_taken_for_an_option(host):
    options = drive_options(host, "virtio0", "ceph:vm-100-a:b")
    assert options["file"].startswith("rbd:vms/vm-100-a\\:b:")
    assert "file.driver" not in options


@pytest.mark.parametrize(("efitype", "size"), [(",efitype=4m", "540672"), ("", "131072")])
@pytest.mark.parametrize("storage", ["local-lvm", "local-zfs", "ceph"])
def test_efi_disk_is_cut_to_the_variable_store(host, storage, efitype, size):
    value = f"{storage}:vm-100-disk-0{efitype},size=4M"
    assert drive_options(host, "efidisk0", value, bios="ovmf")["size"] == size


def test_linked_clone_is_the_same_image_with_and_without_its_base():
    assert image_id("ceph:base-900-disk-0/vm-100-disk-0") == "ceph:vm-100-disk-0"
    assert is_own_disk(100, "ceph:base-900-disk-0/vm-100-disk-0")
    assert not is_own_disk(900, "ceph:base-900-disk-0/vm-100-disk-0")


def test_lun_is_a_disk_without_an_owner():
    assert Drive(LUN).content == "images"
    assert not any(is_own_disk(vmid, LUN) for vmid in (0, 1, 100))


@pytest.mark.parametrize(
    ("conf", "storage"),
    [
        ({"ide2": "local:iso/a.iso,media=cdrom", "scsi0": "local-zfs:vm-100-disk-0"}, "local-zfs"),
        ({"scsi0": "local-zfs:vm-100-disk-0", "scsi1": "ceph:vm-100-disk-0"}, "ceph"),
        ({"scsi0": LUN, "scsi1": "local-lvm:vm-100-disk-0"}, "local-lvm"),
        ({"scsi0": LUN}, "san"),
    ],
)
def test_saved_memory_goes_to_a_storage_that_can_allocate(host, conf, storage):
    assert storage_for(host, conf) == storage


class Activations:
    """Replaces the activation of volumes. ``missing`` and ``busy`` ones fail as they do on a driver."""

    def __init__(self, monkeypatch):
        self.active, self.missing, self.busy = set(), set(), set()
        monkeypatch.setattr(Storages, "activate_volume", self.activate)
        monkeypatch.setattr(Storages, "deactivate_volume", self.deactivate)
        monkeypatch.setattr(volumes, "CLOSE_TIMEOUT", 0)

    def activate(self, volid, *, read_only=False):
        if volid in self.missing:
            raise StorageError(f"volume '{volid}' does not exist")
        self.active.add(volid)
        return RbdImage(pool="vms", image=volid)

    def deactivate(self, volid):
        if volid in self.busy:
            raise VolumeInUseError("in use")
        self.active.discard(volid)


FIRST, SECOND = "san:vm-100-disk-0", "san:vm-100-disk-1"


def test_failed_activation_deactivates_the_earlier_volumes(host, monkeypatch):
    storage = Activations(monkeypatch)
    storage.missing.add(SECOND)
    with pytest.raises(GuestError, match="does not exist"):
        volumes.activate_volumes(host, 100, {"scsi0": FIRST, "scsi1": SECOND})
    assert (storage.active, volumes.recorded_vms(host.settings)) == (set(), [])


def test_volume_that_is_still_open_stays_recorded_for_a_retry(host, monkeypatch, capsys):
    storage = Activations(monkeypatch)
    volumes.activate_volumes(host, 100, {"scsi0": FIRST, "scsi1": SECOND})
    storage.busy.add(FIRST)
    volumes.deactivate_volumes(host, 100, {})
    assert f"volume '{FIRST}' stays active" in capsys.readouterr().err
    assert volumes.recorded_volumes(host.settings, 100) == [*storage.active] == [FIRST]
    storage.busy.clear()
    volumes.deactivate_volumes(host, 100, {})
    assert (storage.active, volumes.recorded_vms(host.settings)) == (set(), [])


def test_volume_of_two_vms_is_deactivated_by_the_last(host, monkeypatch):
    storage = Activations(monkeypatch)
    for vmid in (100, 101):
        volumes.activate_volumes(host, vmid, {"scsi0": FIRST})
    volumes.deactivate_volumes(host, 100, {})
    assert storage.active == {FIRST}
    volumes.deactivate_volumes(host, 101, {})
    assert storage.active == set()


def test_late_cleanup_leaves_the_volumes_of_a_new_process_active(host, monkeypatch):
    storage = Activations(monkeypatch)
    volumes.activate_volumes(host, 100, {"scsi0": FIRST})
    monkeypatch.setattr(volumes, "running_pid", lambda *_: 1)
    volumes.deactivate_volumes(host, 100, {"scsi0": FIRST})
    assert storage.active == {FIRST}
