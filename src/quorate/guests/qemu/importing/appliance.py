"""Reads an appliance from an OVF or OVA file, and creates a VM from it. Raises GuestError."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import Final
from urllib.parse import unquote

from quorate.guests.core.errors import GuestError
from quorate.guests.qemu import creation
from quorate.guests.qemu.config.drives import IMPORT_FROM, Drive
from quorate.guests.qemu.importing.disks import imported
from quorate.guests.qemu.importing.ovf import Appliance, OvfError, parse_ovf
from quorate.guests.qemu.importing.xml_tree import MAX_BYTES
from quorate.guests.qemu.state.snapshots import failing
from quorate.node.host import Host
from quorate.storage.content.manifest import verify_beside, verify_member
from quorate.storage.content.ova import Member, list_members
from quorate.storage.images import pinned
from quorate.storage.storages import Storages

_ADVICE: Final = {
    "cdrom-image-ignored": "the appliance's CD image is not imported",
    "efi-state-lost": "the UEFI settings are not imported: add an EFI disk with 'qm set {vmid} --efidisk0"
    " {storage}:1'",
    "nvme-unsupported": "an NVMe disk is attached as '{key}'",
    "ovmf-with-lsi-unsupported": "UEFI may not boot from the LSI controller: choose another with 'qm set"
    " {vmid} --scsihw', or attach the disk as SATA",
}


def read_appliance(path: Path, name: str) -> Appliance:
    """Parse an ``.ovf`` or ``.ova`` file and check that its disks exist. ``name``: the file, in messages."""
    if path.suffix.lower() not in (".ova", ".ovf"):
        raise GuestError(f"'{name}' is not an appliance: its name must end in .ovf or .ova")
    with failing(), pinned(path) as stable:
        part = Member(0, MAX_BYTES + 1)
        exists: Callable[[str], bool] = partial(_is_beside, path)
        if is_archive(path):
            members = list_members(stable, name)
            descriptors = [inner for inner in members if inner.lower().endswith(".ovf") and inner[0] != "."]
            if len(descriptors) != 1:
                raise GuestError(f"'{name}' contains {len(descriptors)} OVF descriptors instead of one")
            part, exists = members[descriptors[0]], members.__contains__
            verify_member(stable, descriptors[0], name)
        else:
            verify_beside(path, path.name, name)
        try:
            with stable.open("rb") as file:
                file.seek(part.offset)
                appliance = parse_ovf(file.read(min(part.size, MAX_BYTES + 1)))
            for key, disk in appliance.disks.items():
                if disk.file is not None:
                    appliance.disks[key] = disk._replace(file=_existing(disk.file, exists))
        except OvfError as err:
            raise GuestError(f"cannot import '{name}': {err}") from err
        except OSError as err:
            raise GuestError(f"unable to read '{name}': {err.strerror}") from err
    return appliance


def is_archive(path: Path) -> bool:
    return path.suffix.lower() == ".ova"


def disk_source(source: str, file: str) -> str:
    """Return the ``import-from`` value for a disk file of the appliance at a path or volume ID."""
    return f"{source if is_archive(Path(source)) else source.rpartition('/')[0]}/{file}"


def locate(host: Host, source: str) -> Path:
    """Return the file of an absolute path, or of a volume with content type ``import``."""
    if source.startswith("/"):
        return Path(source)
    if Drive(source).content != "import":
        raise GuestError(f"'{source}' is not a volume with content type 'import'")
    with failing():
        Storages(host).info(source)
        return Path(Storages(host).path(source))


def import_appliance(host: Host, vmid: int, source: str, storage: str, form: str | None = None) -> None:
    """Create a VM with the appliance's CPUs, memory and disks. After an error, nothing is left."""
    appliance = read_appliance(path := locate(host, source), source)
    values, requests = dict(appliance.options), {}
    for key, disk in appliance.disks.items():
        gib = 0 if disk.file is not None else (disk.size or 0) / (1 << 30)
        drive = Drive(f"{storage}:{gib:.10f}").with_options(format=form)
        values[key] = drive.to_text()
        if disk.file is not None:
            if not is_archive(path):  # the copy verifies a disk in an archive
                with failing():
                    verify_beside(path, disk.file, source)
            requests[key] = drive.with_options(**{IMPORT_FROM: disk_source(source, disk.file)})
    creation.create(host, vmid, values, imports=partial(imported, host, vmid, requests=requests))
    for notice in appliance.notices:
        host.out.warning(_ADVICE[notice.type].format(vmid=vmid, storage=storage, key=notice.key))
    for key, model in appliance.nics.items():
        host.out.line(f"to connect the appliance's NIC: qm set {vmid} --{key} {model},bridge=BRIDGE")


def _existing(file: str, exists: Callable[[str], bool]) -> str:
    """A reference is a URL, but most exporters do not encode it."""
    for candidate in (file, unquote(file)):
        if "/" not in candidate and candidate.isprintable() and exists(candidate):
            return candidate
    raise OvfError(f"its disk file {file!r} is missing")


def _is_beside(descriptor: Path, file: str) -> bool:
    path = descriptor.with_name(file)
    if path.is_symlink():  # as an unpacked archive may contain
        raise OvfError(f"its disk file {file!r} is a symbolic link: replace it with the file itself")
    return path.is_file()
