"""UEFI for VMs: OVMF's program, and its variables on a disk of the VM, ``efidisk0`` (guests 1.5). Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Final, NamedTuple

from quorate.guests.qemu.drives import Drive
from quorate.guests.qemu.volume_access import (
    AccessOf,
    Protocol,
    VolumeAccess,
    escaped,
    plain_file,
    protocol_options,
)
from quorate.guests.startup import is_true

KEY: Final = "efidisk0"
DIRECTORY: Final = "/usr/share/OVMF"


class Firmware(NamedTuple):
    """Files of Debian's package ovmf."""

    code: str
    variables: str
    """As a new VM gets them."""
    secure: bool = False
    """It starts signed systems alone, and nothing but itself may write the variables."""
    size: int = 528 << 10
    """Bytes of the variable store."""


_FILES: Final = {
    "2m": Firmware(f"{DIRECTORY}/OVMF_CODE.fd", f"{DIRECTORY}/OVMF_VARS.fd", size=128 << 10),
    "4m": Firmware(f"{DIRECTORY}/OVMF_CODE_4M.fd", f"{DIRECTORY}/OVMF_VARS_4M.fd"),
}

_SECURE: Final = Firmware(f"{DIRECTORY}/OVMF_CODE_4M.secboot.fd", f"{DIRECTORY}/OVMF_VARS_4M.ms.fd", True)


def firmware_of(conf: Mapping[str, str]) -> Firmware | None:
    """None: the VM has a BIOS. Raises ValueError."""
    if conf.get("bios") != "ovmf":
        return None
    if KEY not in conf:
        return _FILES["4m"]
    # The disk says which size it was made for
    options = Drive.parse(conf[KEY]).options
    size = options.get("efitype", "2m")
    is_secure = (
        is_true(options.get("pre-enrolled-keys")) and size == "4m" and "q35" in conf.get("machine", "")
    )
    return _SECURE if is_secure else _FILES[size]


def variable_store_size(drive: Drive) -> int:
    """Return how many bytes of an EFI disk the firmware uses; its storage may have rounded its size up."""
    return _FILES["4m" if drive.options.get("efitype") == "4m" else "2m"].size


def missing_file_error(path: str, node: str) -> str:
    """Explain that a node lacks one of OVMF's files, and what to do."""
    old = _FILES["2m"]
    if path not in (old.code, old.variables):
        return f"UEFI needs the package 'ovmf' on node '{node}': '{path}' is missing"
    return (
        f"'{KEY}' is for the 2 MB firmware (efitype=2m, or no efitype), but node '{node}' has no '{path}':"
        " only the package 'ovmf' of Debian 12 contains it. Copy the file from there, or switch to the 4 MB"
        f" firmware, which resets the UEFI settings: qm set VMID --{KEY} STORAGE:1,efitype=4m"
    )


def firmware_options(
    conf: Mapping[str, str],
    path_of: Callable[[str], str],
    access_of: AccessOf = plain_file,
    is_padded: Callable[[str], bool] = lambda _volid: False,
) -> Iterator[str]:
    """Yield the two flash drives. Without an EFI disk, the guest's changes are lost when the VM stops.

    ``is_padded``: whether a storage has rounded up the size of the volume with this ID.
    """
    firmware = firmware_of(conf)
    if firmware is None:
        return
    if firmware.secure:
        yield from ("-global", "driver=cfi.pflash01,property=secure,value=on")
    yield from ("-drive", f"if=pflash,unit=0,format=raw,readonly=on,file={firmware.code}")
    if KEY not in conf:
        yield from ("-drive", f"if=pflash,unit=1,format=raw,snapshot=on,file={firmware.variables}")
        return
    drive = Drive.parse(conf[KEY])
    path = path_of(drive.file) if drive.volume else drive.file
    access = access_of(drive.file) if drive.volume else VolumeAccess()
    if access.protocol is Protocol.RBD:  # OVMF writes byte by byte, which takes minutes with other policies
        path += ":rbd_cache_policy=writeback"
    options = [f"format={drive.format}", f"file={escaped(path)}", *protocol_options(access)]
    if drive.volume and is_padded(drive.file):
        # The flash is mapped downwards from the firmware's code: a longer one would misplace the variables
        if drive.format != "raw":
            options = ["format=raw", f"file.driver={drive.format}", f"file.file.filename={escaped(path)}"]
            options += protocol_options(access, "file.file")
        options.append(f"size={firmware.size}")
    yield from ("-drive", ",".join([f"if=pflash,unit=1,id=drive-{KEY}", *options]))
