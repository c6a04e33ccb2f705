"""The CD drive with a VM's cloud-init data: made with ``ide2: STORAGE:cloudinit``, written at each start."""

from __future__ import annotations

import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Final

from quorate.guests.power import GuestError
from quorate.guests.qemu.cloud_init import Surroundings, disc, documents
from quorate.guests.qemu.disc_image import disc_image
from quorate.guests.qemu.drives import Drive, drives, is_own_disk
from quorate.guests.qemu.monitor import MonitorError, ask
from quorate.node.host import Host
from quorate.node.names import parse_resolv_conf
from quorate.schema.properties import properties
from quorate.storage.names import StorageError, VolumeMissingError
from quorate.storage.storages import Storages

NEW: Final = "cloudinit"
SIZE: Final = 4 << 20
MAX_CUSTOM: Final = 1 << 20
"""Bytes of a text of the user's own."""


def is_new(drive: Drive) -> bool:
    """Whether it is to be made."""
    return drive.is_new_cloud_init


def make(host: Host, vmid: int, drive: Drive) -> Drive:
    """Allocate it, empty. Raises StorageError."""
    storages, storage = Storages(host), drive.file.partition(":")[0]
    form = drive.options.get("format") or storages.disk_format(storage, "qcow2")
    volid = storages.allocate(storage, vmid, SIZE, format=form, stem=f"vm-{vmid}-{NEW}")
    return drive.with_options(volid, format=None, media="cdrom")


def write(host: Host, vmid: int, conf: Mapping[str, str]) -> list[str]:
    """Put the data that fit the configuration on the VM's drives for it; which drives. Raises GuestError.

    A volume that is not this VM's own is skipped with a warning.
    """
    try:
        foreign = _foreign_drives(vmid, conf)
        for problem in foreign.values():
            host.out.warning(problem)
        found = {key: drive for key, drive in drives(conf) if drive.is_cloud_init and key not in foreign}
        if found:
            image = disc_image(*disc(conf, surroundings(host, vmid, conf)))
            if len(image) > SIZE:
                raise GuestError(
                    f"the cloud-init data are too large: {len(image)} bytes, {SIZE} are possible"
                )
            with tempfile.NamedTemporaryFile(prefix="cloudinit-") as file:
                Path(file.name).write_bytes(image)
                for drive in found.values():
                    _recreate_if_missing(host, vmid, drive)
                    Storages(host).copy(file.name, drive.file, format="raw")
    except (StorageError, ValueError, OSError) as err:
        raise GuestError(f"unable to write the cloud-init data of VM {vmid}: {err}") from err
    return [*found]


def _recreate_if_missing(host: Host, vmid: int, drive: Drive) -> None:
    """The volume holds nothing that the config does not, so backups and other tools leave it out."""
    try:
        Storages(host).info(drive.file)
    except VolumeMissingError:
        storage = drive.file.partition(":")[0]
        if Storages(host).volume_id(storage, vmid, f"vm-{vmid}-{NEW}", drive.format) != drive.file:
            raise
        make(host, vmid, Drive(f"{storage}:{NEW}", {"format": drive.format}))
        host.out.line(f"created the missing cloud-init volume '{drive.file}'")


def check_ownership(vmid: int, conf: Mapping[str, str]) -> None:
    """Raise GuestError if a cloud-init drive of the VM holds a volume that is not its own."""
    try:
        problems = _foreign_drives(vmid, conf).values()
    except ValueError as err:
        raise GuestError(str(err)) from err
    if problems:
        raise GuestError("; ".join(problems))


def _foreign_drives(vmid: int, conf: Mapping[str, str]) -> dict[str, str]:
    return {
        key: f"'{key}': cloud-init data are not written to '{drive.file}', which does not belong to VM"
        f" {vmid}: replace it with 'qm set {vmid} --{key} STORAGE:cloudinit'"
        for key, drive in drives(conf)
        if drive.is_cloud_init and not is_own_disk(vmid, drive.file)
    }


def update(host: Host, vmid: int, conf: Mapping[str, str]) -> None:
    """Give a VM that runs its new data. Raises GuestError."""
    try:
        storages, found = Storages(host), dict(drives(conf))
        chosen = [key for key, drive in found.items() if drive.is_cloud_init]
        if not chosen:
            raise GuestError(f"VM {vmid} has no drive for cloud-init: add one with 'ide2: STORAGE:cloudinit'")
        for key in chosen:  # QEMU locks what is in a drive
            ask(host.settings, vmid, "eject", {"id": key, "force": True})
        try:
            write(host, vmid, conf)
        finally:
            for key in chosen:
                drive = found[key]
                medium = {"id": key, "filename": storages.path(drive.file), "format": drive.format}
                medium["read-only-mode"] = "read-only"
                ask(host.settings, vmid, "blockdev-change-medium", {**medium, "force": True})
    except (MonitorError, StorageError, ValueError) as err:
        raise GuestError(str(err)) from err


def dump(host: Host, vmid: int, conf: Mapping[str, str], part: str) -> str:
    """One of the texts that the guest gets. Raises GuestError."""
    try:
        return documents(conf, surroundings(host, vmid, conf))[part]
    except (StorageError, ValueError) as err:
        raise GuestError(str(err)) from err


def surroundings(host: Host, vmid: int, conf: Mapping[str, str]) -> Surroundings:
    """Raises StorageError, ValueError."""
    try:
        names = parse_resolv_conf(host.settings.at("/etc/resolv.conf").read_text("utf-8", "replace"))
    except OSError:
        names = {}
    servers = [names[key] for key in ("dns1", "dns2", "dns3") if key in names]
    custom = {part: _custom(host, volid) for part, volid in properties(conf.get("cicustom", ""), "").items()}
    return Surroundings(vmid=vmid, search=names.get("search", ""), servers=servers, custom=custom)


def _custom(host: Host, volid: str) -> str:
    path = Path(Storages(host).path(volid))
    try:
        with path.open("rb") as file:
            content = file.read(MAX_CUSTOM + 1)
    except OSError as err:
        raise StorageError(f"unable to read '{volid}': {err.strerror}") from err
    if len(content) > MAX_CUSTOM:
        raise StorageError(f"'{volid}' is too large: {MAX_CUSTOM} bytes are possible")
    return content.decode("utf-8", "replace")
