"""Chooses the disks that a guest sends, and the numbers by which both sites know them."""

from __future__ import annotations

import secrets
from collections.abc import Collection, Mapping
from typing import Any

from quorate.config.guest import GuestFile, is_true
from quorate.guests.core.replicas.entries import entries
from quorate.sites.description import MAX_DISKS
from quorate.sites.errors import SiteError
from quorate.sites.kinds.table import KINDS
from quorate.storage.names import tree_image_id
from quorate.storage.storages import Storages


def select_disks(storages: Storages, kind: str, file: GuestFile, node: str) -> dict[str, str]:
    """Return the volumes by key; for a directory tree, its image. Raises SiteError, StorageError."""
    if is_true(file.current.values.get("template")):
        raise SiteError("it is a template")
    selected = {}
    for key, volid, replicate, _ in (each for each in entries(file.current.values) if each.is_attached):
        advice = f"move it to a storage, or leave it out with the option replicate=0 of '{key}'"
        if not replicate or (KINDS[kind].leaves_paths_out and volid.startswith("/")):
            continue
        if ":" not in volid or volid.startswith("/"):
            raise SiteError(f"'{key}' is the node's file or device '{volid}': {advice}")
        storage, _, name = volid.partition(":")
        driver = storages.driver(storage, node)
        if (volume := driver.parse_name(name)).owner != file.vmid:
            raise SiteError(f"'{key}' is the volume '{volid}', which is not the guest's own: {advice}")
        if not KINDS[kind].can_read(driver, volume):
            raise SiteError(
                f"'{volid}' cannot be read at one moment while the container runs: move it to an image file"
                f" or to a storage with snapshots, or leave it out with the option replicate=0 of '{key}'"
            )
        selected[key] = tree_image_id(volid)
    for key in (key for key in KINDS[kind].required_keys if key not in selected):
        raise SiteError(f"its '{key}' is left out")
    if not selected:
        raise SiteError("it has no disk that could be sent")
    if len({*selected.values()}) < len(selected) or len(selected) > MAX_DISKS:
        raise SiteError(f"it has a volume twice, or more than {MAX_DISKS} disks")
    return selected


def number_disks(
    known: Mapping[str, Any], selected: Mapping[str, str], sizes: Mapping[str, int], named: Collection[str]
) -> dict[str, list[Any]]:
    """Return the new `Link.disks`. ``named``: all volumes in the config, which keep their numbers.

    A volume that has replaced another under the same key gets its number, so that a moved disk is only
    compared. A number never passes to a smaller disk, since the standby's volume cannot shrink.
    """
    disks, free = dict[str, list[Any]](), dict(known)
    for by_key in (False, True):
        for key, volid in selected.items():
            if volid not in (each[1] for each in disks.values()):
                for number, (old_key, old_volid, size) in [*free.items()]:
                    is_same = (
                        old_key == key and old_volid not in selected.values()
                        if by_key
                        else old_volid == volid
                    )
                    if is_same and size <= sizes[volid]:
                        disks[number] = [key, volid, sizes[volid]]
                        del free[number]
                        break
    for key, volid in selected.items():
        if volid not in (each[1] for each in disks.values()):
            disks[str(10**8 + secrets.randbelow(9 * 10**8))] = [key, volid, sizes[volid]]
    detached = {n: each for n, each in free.items() if each[1] in named and each[1] not in selected.values()}
    return detached | disks
