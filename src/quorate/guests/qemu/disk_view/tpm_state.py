"""Copies the TPM state of a running VM, which swtpm writes and QEMU never sees."""

from __future__ import annotations

from typing import Final

from quorate.guests.qemu.config.drives import Drive
from quorate.guests.qemu.disk_view.locks import ViewError
from quorate.guests.qemu.disks import tpm, tpm_export
from quorate.node.host import Host
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages

MAX_SIZE: Final = 8 * tpm.SIZE
"""swtpm uses less than one MiB from the start; a storage may have rounded the volume up."""
ATTEMPTS: Final = 50
SETTLE_SECONDS: Final = 0.02
SECTOR: Final = 512


def read_tpm_state(host: Host, vmid: int, drive: Drive) -> bytes:
    """Return the state once two reads agree. Raises ViewError.

    It is read through the page cache that swtpm has mapped, so nothing is flushed, mapped or locked.
    """
    try:
        is_exported = drive.format == "qcow2"
        path = tpm_export.device_link(host, vmid) if is_exported else Storages(host).map_volume(drive.file)
        previous = None
        for _ in range(ATTEMPTS):
            with path.open("rb") as file:
                content = file.read(MAX_SIZE)
            if content == previous:
                return content + bytes(-len(content) % SECTOR)
            previous = content
            host.clock.sleep(SETTLE_SECONDS)
    except (OSError, StorageError) as err:
        raise ViewError(f"unable to read the TPM state of VM {vmid}: {err}") from err
    raise ViewError(f"unable to read the TPM state of VM {vmid}: the guest keeps changing it")
