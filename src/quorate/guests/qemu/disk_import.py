"""Disks that come from elsewhere: files that become disks of a VM, and volumes that it has but does not name.

Everything raises GuestError.
"""

from __future__ import annotations

from collections.abc import Iterator

from quorate.config.guest import GuestFile
from quorate.guests.power import GuestError
from quorate.guests.qemu.configuration import write_config
from quorate.guests.qemu.creation import copy_format
from quorate.guests.qemu.drives import drives, free_unused, image_id, volumes
from quorate.guests.qemu.reconfigure import opened
from quorate.guests.qemu.volumes import free_volumes
from quorate.guests.sizes import size_text
from quorate.node.host import Host
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages


def import_disk(host: Host, vmid: int, source: str, storage: str, form: str | None = None) -> None:
    """Copy a file or volume to a new disk of the VM, which becomes an unused one.

    An image that refers to another file is refused.
    """
    storages = Storages(host)
    with opened(host, vmid, None, skiplock=False) as file:
        made: list[str] = []
        try:
            size = storages.source_info(source).size
            form = copy_format(host, storage, form)
            made.append(storages.allocate(storage, vmid, size, format=form, thin=True))
            host.out.line(f"importing disk '{source}' to VM {vmid} ...")
            storages.copy(source, made[0], target_is_zero=True)
            key = free_unused(file.current.values)
            file.current.values[key] = made[0]
            write_config(host, vmid, file)
        except (StorageError, ValueError) as err:
            free_volumes(host, made)
            raise GuestError(str(err)) from err
        except BaseException:
            free_volumes(host, made)
            raise
    host.out.line(f"{key}: successfully imported disk '{made[0]}'")


def rescan(host: Host, vmid: int, *, dry_run: bool = False) -> None:
    """Note the real sizes of the VM's disks, and add volumes of its number that it does not name."""
    with opened(host, vmid, None, skiplock=True) as file:
        before = file.to_text()
        try:
            for line in (*_correct_sizes(host, file), *_add_volumes(host, vmid, file)):
                host.out.line(f"VM {vmid} {line}")
        except (StorageError, ValueError) as err:
            raise GuestError(str(err)) from err
        if file.to_text() != before and not dry_run:
            write_config(host, vmid, file)


def _correct_sizes(host: Host, file: GuestFile) -> Iterator[str]:
    for key, drive in list(drives(file.current.values)):
        if drive.volume is None or drive.is_cdrom:
            continue
        size, noted = size_text(Storages(host).info(drive.volume).size), drive.options.get("size")
        if noted != size:
            file.current.values[key] = drive.with_options(size=size).to_text()
            yield f"size of disk '{drive.volume}' ({key}) updated from {noted or 'unknown'} to {size}"


def _add_volumes(host: Host, vmid: int, file: GuestFile) -> Iterator[str]:
    storages = Storages(host)
    named = {
        image_id(volume)
        for section in (file.current, *map(file.__getitem__, file))
        for _, volume in volumes(section.values)
    }
    for name in storages.names():
        try:
            entries = storages.volumes(name, content="images", vmid=vmid)
        except StorageError as err:
            host.out.warning(str(err))
            continue
        for volume in sorted(str(entry["volid"]) for entry in entries):
            if image_id(volume) not in named:
                key = free_unused(file.current.values)
                file.current.values[key] = volume
                yield f"add unreferenced volume '{volume}' as '{key}' to config"
