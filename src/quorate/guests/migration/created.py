"""Records each volume that an incoming migration creates, before it does. Only those are freed if it fails.

Several processes create them, so the record is a file of its own, with one line for each volume.
"""

from __future__ import annotations

import os
import re
from pathlib import Path

from quorate.base.durable import sync_directory
from quorate.base.settings import Settings
from quorate.guests.migration.records import Arriving
from quorate.node.host import Host
from quorate.storage.names import StorageError, guest_of
from quorate.storage.places import last_name
from quorate.storage.storages import Storages


def announce_volume(host: Host, vmid: int, storage: str) -> None:
    """Record the guest's next free name on a storage. Raises StorageError."""
    driver = Storages(host).driver(storage)
    driver.activate()
    _append(host.settings, vmid, driver.volid(driver.next_free_name(vmid, "raw")))


def announce_import(host: Host, volid: str, *, allow_rename: bool) -> None:
    """Record the name that an import gives a volume, if its guest is arriving. Raises StorageError."""
    vmid, storage = guest_of(volid), volid.partition(":")[0]
    if vmid is None or not Arriving.path(host.settings, vmid).exists():
        return
    if last_name(volid) not in _names(host, vmid, storage):
        _append(host.settings, vmid, volid)
    elif allow_rename:
        announce_volume(host, vmid, storage)


def key_of(volid: str) -> str:
    """Leave out the format and the prefix: a template's disk is filled under another name."""
    name = re.sub(r"^(?:vm|base|subvol|basevol)-|\.(?:raw|qcow2|vmdk|subvol)$", "", last_name(volid))
    return f"{volid.partition(':')[0]}:{name}"


def read_created(settings: Settings, vmid: int) -> set[str]:
    """Return `key_of` each recorded volume. An unreadable record has none."""
    try:
        return set(_path(settings, vmid).read_text("utf-8", "replace").split("\n")[:-1])
    except OSError:
        return set()


def forget_created(settings: Settings, vmid: int) -> None:
    _path(settings, vmid).unlink(missing_ok=True)


def _names(host: Host, vmid: int, storage: str) -> list[str]:
    return [last_name(str(entry["volid"])) for entry in Storages(host).volumes(storage, vmid=vmid)]


def _append(settings: Settings, vmid: int, volid: str) -> None:
    path = _path(settings, vmid)
    try:
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        with path.open("a", encoding="utf-8") as file:
            file.write(f"{key_of(volid)}\n")
            file.flush()
            os.fsync(file.fileno())
        sync_directory(path.parent)
    except OSError as err:
        raise StorageError(f"unable to write '{path}': {err.strerror}") from err


def _path(settings: Settings, vmid: int) -> Path:
    return Arriving.path(settings, vmid).with_suffix(".created")
