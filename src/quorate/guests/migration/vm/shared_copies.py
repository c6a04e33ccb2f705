"""Frees what a failed migration has copied to a shared storage.

The target cannot: it may clean up much later, when a new volume of the guest there may be one in use.
"""

from __future__ import annotations

from collections.abc import Collection

from quorate.config.guest import GuestFile
from quorate.guests.migration.disks import disks_of, storages_of
from quorate.guests.qemu.disks.volumes import free_volumes
from quorate.node.host import Host


def free_shared_copies(host: Host, file: GuestFile, copies: Collection[str], *, is_released: bool) -> None:
    """Free the ``copies`` that are on shared storage. Hold the VM's lock. A failure is a warning.

    ``file``: the restored config. ``is_released``: the target has confirmed that it no longer has them open.
    """
    if not copies:
        return
    storages = storages_of(host)
    shared = {name for name, storage in storages.items() if storage.shared}
    named = {disk.file for disk in disks_of(file, storages)}
    unused = sorted(copy for copy in copies if copy.partition(":")[0] in shared and copy not in named)
    if is_released:
        free_volumes(host, unused)
        return
    for copy in unused:
        host.out.warning(f"the copy '{copy}' is kept. Once the target has cleaned up: pvesm free {copy}")
