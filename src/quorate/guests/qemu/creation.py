"""Creates VMs and the volumes of their disks (guests 1.6). Raises GuestError, and then leaves nothing."""

from __future__ import annotations

import os
import uuid
from collections.abc import Callable, Collection, Mapping
from contextlib import AbstractContextManager, ExitStack, nullcontext
from functools import partial
from typing import Final

from quorate.base.errors import raising
from quorate.config.guest import DRIVES, GuestFile
from quorate.guests.core import lifecycle
from quorate.guests.core.config.cluster_defaults import new_mac
from quorate.guests.core.config.sizes import size_text
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.errors import GuestError
from quorate.guests.core.pool_limits.admission import admit_options
from quorate.guests.qemu.cloudinit import cloud_drive
from quorate.guests.qemu.config.drives import DISKS, NICS, Drive, Nic, format_problem, is_own_disk, volumes
from quorate.guests.qemu.config.preparation import prepare_new, warn_about_start
from quorate.guests.qemu.disks import tpm
from quorate.guests.qemu.disks.firmware import KEY as EFI_DISK, firmware_of, missing_file_error
from quorate.guests.qemu.disks.volumes import free_volumes
from quorate.guests.qemu.hardware.machine_type import KEPT_VERSION
from quorate.guests.qemu.host.installed import qemu_version
from quorate.guests.qemu.run.runtime import running_pid
from quorate.node.host import Host
from quorate.schema.properties import properties
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages
from quorate.storage.transfer.copier import Copier

INTERRUPTED: Final = lifecycle.INTERRUPTED


Imports = Callable[[Mapping[str, str]], AbstractContextManager[Mapping[str, str]]]
"""Replaces ``import-from`` in options with new volumes, which it deletes if its block fails."""


def create(
    host: Host,
    vmid: int,
    values: Mapping[str, str],
    *,
    storage: str | None = None,
    imports: Imports = nullcontext,
) -> None:
    """Create a VM with these options. ``storage``: for new disks that name none."""
    config = ConfigStore(host, vmid, "qemu")
    with (
        config.lock(lifecycle.VMID_TIMEOUT),
        ExitStack() as stack,
        lifecycle.creating(config, "create", partial(free_volumes, host)) as created,
    ):
        values = prepare_new(host, values)
        admit_options(vmid, "qemu", values)
        conf = with_volumes(host, vmid, stack.enter_context(imports(values)), created, storage=storage)
        file = GuestFile("")
        for key, value in {**identity(host), **conf}.items():
            if key == "description":
                file.current.notes = value
            elif value:
                file.current.values[key] = value
        warn_about_start(host, vmid, file.current.values)
        config.write(file)


def with_volumes(
    host: Host,
    vmid: int,
    values: Mapping[str, str],
    made: list[str],
    *,
    storage: str | None = None,
    known: Collection[str] = (),
) -> dict[str, str]:
    """Return the options with new disks (``local:4``) allocated, and generated values filled in.

    Those are MAC addresses, and a ``vmgenid`` for ``1``. New volumes are appended to ``made``. ``known``: the
    volume IDs that the VM has.
    """
    storages, found = Storages(host), dict(values)
    with raising(GuestError, StorageError, ValueError):
        for key in DISKS:
            if key not in values:
                continue
            drive = Drive.parse(values[key])
            if problem := format_problem(key, drive):
                raise GuestError(f"'{key}': {problem}")
            if drive.has_size_unit:
                place = drive.file.rpartition(":")[0]
                text = f"'{key}': the size of a new disk is a number of GiB without a unit, for example"
                raise GuestError(f"{text} {place or 'local'}:32")
            if drive.new is not None and key == EFI_DISK:
                found[key] = _with_uefi_settings(host, vmid, drive, made, storage).to_text()
                continue
            if drive.new is not None and key == tpm.KEY:
                found[key] = _with_tpm_state(host, vmid, drive, made, storage).to_text()
                continue
            if drive.is_cdrom and drive.file.startswith("/") and (iso := storages.iso_at(drive.file)):
                drive = drive.with_options(iso)  # a path would tie the VM to this node
            if key in DRIVES and drive.is_new_cloud_init:
                drive = cloud_drive.make(host, vmid, drive)
                made.append(drive.file)
            elif drive.new is not None and not drive.is_cdrom:
                name, size = drive.new
                if name is None and storage is None:
                    raise GuestError(
                        f"'{key}': name the storage of the new disk, for example local:{drive.file}"
                    )
                volid = storages.allocate(
                    name or str(storage), vmid, size, format=drive.options.get("format")
                )
                made.append(volid)
                drive = drive.with_options(volid, format=None, size=size_text(storages.info(volid).size))
                host.out.line(f"{key}: successfully created disk '{drive.to_text()}'")
            elif drive.volume is not None:
                drive = drive.with_options(size=size_text(storages.info(drive.volume).size))
                if drive.file not in known:
                    storages.check_base(drive.file)
            elif drive.file.startswith("/") and not os.access(drive.file, os.F_OK):
                problem = f"'{key}': '{drive.file}' does not exist on node '{host.node}'"
                host.out.warning(f"VM {vmid} will not start until this is fixed: {problem}")
            found[key] = drive.to_text()
    for key in NICS:
        if key in values and (nic := Nic.parse(values[key])).mac is None:
            found[key] = Nic(nic.model, new_mac(host), nic.options).to_text()
    if values.get("vmgenid") == "1":
        found["vmgenid"] = str(uuid.uuid4())
    return found


def copy_format(host: Host, storage: str, requested: str | None, source: str | None = None) -> str:
    """Choose the format of a disk's copy: the requested one, else the source's, if the storage supports it.

    Raises StorageError.
    """
    form = Storages(host).disk_format(storage, requested or source)
    if requested not in (None, form):
        host.out.warning(f"storage '{storage}' does not support format '{requested}': using '{form}'")
    return form


def _with_uefi_settings(host: Host, vmid: int, drive: Drive, made: list[str], storage: str | None) -> Drive:
    """Allocate an EFI disk with OVMF's initial variables."""
    drive = drive.with_options(efitype=drive.options.get("efitype", "4m"))
    firmware = firmware_of({"bios": "ovmf", "machine": "q35", EFI_DISK: drive.to_text()})
    assert firmware is not None
    template = host.settings.at(firmware.variables)
    if not template.exists():
        raise GuestError(missing_file_error(firmware.variables, host.node))
    storages, place = Storages(host), (drive.new or (None, 0))[0] or storage
    if place is None:
        raise GuestError(f"'{EFI_DISK}': name the storage of the new disk, for example local:1")
    volid = storages.allocate(place, vmid, template.stat().st_size, format=drive.options.get("format"))
    made.append(volid)
    Copier(storages).copy(str(template), volid, format="raw")
    drive = drive.with_options(volid, format=None, size=size_text(storages.info(volid).size))
    host.out.line(f"{EFI_DISK}: successfully created disk '{drive.to_text()}'")
    return drive


def _with_tpm_state(host: Host, vmid: int, drive: Drive, made: list[str], storage: str | None) -> Drive:
    """Allocate a new disk for a TPM; it is written at the first start."""
    place = (drive.new or (None, 0))[0] or storage
    if place is None:
        raise GuestError(f"'{tpm.KEY}': name the storage of the new disk, for example local:1")
    made.append(Storages(host).allocate(place, vmid, tpm.SIZE, format=drive.options.get("format", "raw")))
    drive = drive.with_options(made[-1], format=None, size=size_text(Storages(host).info(made[-1]).size))
    host.out.line(f"{tpm.KEY}: successfully created disk '{drive.to_text()}'")
    return drive


def check_removable(host: Host, vmid: int, file: GuestFile, *, is_strict: bool = False) -> None:
    """Raise GuestError if the VM runs, is protected, or has disks that clones or other VMs are using."""
    check_stopped(host, vmid)
    # A run of the other site may have a standby's disks open. A destroy interrupts it, and then checks them.
    owned = [] if file.current.values.get("lock") == lifecycle.STANDBY else owned_volumes(vmid, file)
    lifecycle.check_unneeded(ConfigStore(host, vmid, "qemu"), file, owned, is_strict=is_strict)


def check_stopped(host: Host, vmid: int) -> None:
    if running_pid(host.settings, vmid) is not None:
        raise GuestError(f"VM {vmid} is running - destroy failed")


def take_number(host: Host, vmid: int, lock: str = "create") -> None:
    """Reserve the VMID with a config that has only ``lock``; hold the VM's lock. Raises GuestError."""
    lifecycle.reserve_vmid(ConfigStore(host, vmid, "qemu"), lock)


def identity(host: Host, source: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return the options that distinguish a new VM from all others.

    ``source``: the config of the VM that it is a clone of. The clone keeps its ``creation-qemu``, which
    decides the hardware that the installed guest sees.
    """
    if source is None:
        old = {"creation-qemu": ".".join(map(str, qemu_version(host)))}
    else:
        old = properties(source.get("meta", ""), "")
    meta = {**old, "ctime": str(int(host.clock.now()))}
    return {
        "meta": ",".join(
            f"{key}={meta[key]}" for key in ("creation-qemu", "ctime", KEPT_VERSION) if meta.get(key)
        ),
        "smbios1": f"uuid={uuid.uuid4()}",
        "vmgenid": str(uuid.uuid4()),
    }


def owned_volumes(vmid: int, file: GuestFile) -> list[str]:
    """List the volumes whose names carry the VM's VMID, including those of snapshots."""
    sections = (file.current, *(file[name] for name in file))
    named = {volume for section in sections for _, volume in volumes(section.values)}
    return [volume for volume in sorted(named) if is_own_disk(vmid, volume)]
