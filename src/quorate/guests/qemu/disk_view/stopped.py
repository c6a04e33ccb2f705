"""The view of a VM that is not running: its volumes, read through ``qemu-nbd``."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager

from quorate.config.guest import is_true
from quorate.guests.qemu.config.configuration import is_locked
from quorate.guests.qemu.config.drives import Drive, drive_of
from quorate.guests.qemu.disk_view.disk import Disk, NbdDisk
from quorate.guests.qemu.disk_view.locks import Purpose, ViewError, open_purposes, stopped_marker
from quorate.guests.qemu.disks import firmware
from quorate.guests.qemu.disks.volumes import activate_volume, activated_template, deactivate_volumes
from quorate.guests.qemu.run.runtime import running_pid
from quorate.node.host import Host
from quorate.storage.location import BlockDevice, filename
from quorate.storage.names import StorageError, parse_volume_id
from quorate.storage.storages import Storages
from quorate.storage.transfer.qemu_nbd import served


@contextmanager
def stopped_disks(
    host: Host, vmid: int, conf: Mapping[str, str], keys: Collection[str], purpose: Purpose
) -> Iterator[dict[str, Disk]]:
    """Activate and open the disks. Reads fail once the VM has been started. Raises ViewError."""
    marker = stopped_marker(host.settings, vmid, purpose)

    def check(_error: object) -> None:
        if not marker.exists() or running_pid(host.settings, vmid) is not None:
            raise ViewError(f"VM {vmid} was started or changed while its disks were being read")

    with ExitStack() as stack:
        try:
            marker.parent.mkdir(parents=True, exist_ok=True)
            marker.touch()
            stack.callback(marker.unlink, missing_ok=True)
            drives = {key: drive_of(key, conf[key]) for key in keys}
            volumes = [drive.volume for drive in drives.values() if drive.volume is not None]
            if is_true(conf.get("template")):
                stack.enter_context(activated_template(host, vmid, volumes))
            else:
                stack.callback(_deactivate, host, vmid, purpose)
                for volume in volumes:
                    activate_volume(host, vmid, volume, read_only=True)
            disks: dict[str, Disk] = {}
            for key, drive in drives.items():
                image, form = _image(host, drive, stack, find_holes=purpose is Purpose.BACKUP)
                client = stack.enter_context(served(image, form, f"disk '{key}'", ["--read-only"]))
                size = firmware.variable_store_size(drive) if key == firmware.KEY else None
                disks[key] = NbdDisk(client, check, size=size)
        except (StorageError, ValueError, OSError) as err:
            raise ViewError(f"unable to open the disks of VM {vmid}: {err}") from err
        yield disks


def _image(host: Host, drive: Drive, stack: ExitStack, *, find_holes: bool) -> tuple[str, str]:
    """Return the name and format under which QEMU's tools open a drive."""
    if drive.volume is None:
        if not drive.file.startswith("/"):
            raise ValueError(f"'{drive.file}' is neither a volume nor an absolute path")
        return drive.file, drive.format
    storages = Storages(host)
    location = storages.activate_volume(drive.volume, read_only=True)
    if find_holes and isinstance(location, BlockDevice) and drive.format == "raw":
        storage, name = parse_volume_id(drive.volume)
        driver, size = storages.driver(storage), storages.info(drive.volume).size
        if overlay := stack.enter_context(driver.sparse_source(driver.parse_name(name), None, size)):
            return overlay, "qcow2"
    return filename(location), drive.format


def _deactivate(host: Host, vmid: int, purpose: Purpose) -> None:
    """While a start or another view may need the volumes, they stay recorded for qmeventd to deactivate."""
    if open_purposes(host.settings, vmid) == [purpose] and not is_locked(host.settings, vmid):
        deactivate_volumes(host, vmid, {})
