"""Chooses the volumes that a guest's jobs copy, and the method. Reads only /etc/pve."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Final, NamedTuple

from quorate.config.guest import GuestFile
from quorate.guests.config_store import ConfigStore
from quorate.guests.replication.errors import ReplicationError
from quorate.guests.replication.method import MethodName
from quorate.node.host import Host
from quorate.schema.properties import properties
from quorate.storage.names import parse_volume_id
from quorate.storage.storages import Storages

_IN_USE: Final = re.compile(r"(?:ide|scsi|virtio|sata|efidisk|tpmstate|mp)\d+|rootfs")
_IDLE: Final = re.compile(r"unused\d+|vmstate")
_CLOUD_INIT: Final = re.compile(r"[:/]vm-\d+-cloudinit(?:\.\w+)?$")
_FALSE: Final = ("0", "no", "off", "false")


@dataclass(frozen=True, slots=True, kw_only=True)
class Selection:
    volumes: tuple[str, ...]
    """Sorted volume IDs."""
    method: MethodName
    in_use: Mapping[str, str]
    """Those of ``volumes`` that the guest has open while it runs, by key."""
    excluded: tuple[str, ...] = ()
    """The guest's local volumes with ``replicate=0``."""


class _Entry(NamedTuple):
    key: str
    volume: str
    is_current: bool
    replicate: bool


def replicated_volumes(host: Host, vmid: int) -> Selection:
    """Select for a guest of any node. Raises ReplicationError, GuestError, StorageError, CfsError."""
    guest = host.cfs.guests_fresh().get(vmid)
    if guest is None:
        raise ReplicationError(f"no such guest '{vmid}'")
    file = ConfigStore(host, vmid, guest.kind).read(guest.node)
    return select_volumes(Storages(host), file, guest.kind, guest.node)


def select_volumes(storages: Storages, file: GuestFile, kind: str, node: str) -> Selection:
    """Select from the config of a guest on ``node``. Raises ReplicationError, StorageError."""
    entries = list(_entries(file))
    # The current section decides about a volume that snapshots refer to as well
    wanted = {entry.volume: entry.replicate for entry in sorted(entries, key=lambda entry: entry.is_current)}
    volumes, excluded, without_snapshots = [], [], []
    for volume, replicate in sorted(wanted.items()):
        if volume.startswith("/"):
            if replicate:
                what = (
                    f"local file/device '{volume}'"
                    if kind == "qemu"
                    else f"mountpoint type 'bind' ('{volume}')"
                )
                raise ReplicationError(f"unable to replicate {what}: give it the option replicate=0")
            continue
        storage, name = parse_volume_id(volume)
        driver = storages.driver(storage, node)
        parsed = driver.parse_name(name)
        if driver.storage.shared or parsed.owner != file.vmid:
            continue
        has_snapshots = driver.replication_format(parsed) is not None
        if not replicate:
            excluded.append(volume)
            continue
        volumes.append(volume)
        if not has_snapshots:
            without_snapshots.append(volume)
    if without_snapshots and kind != "qemu":
        raise ReplicationError(
            f"missing replicate feature on volume '{without_snapshots[0]}': a container's volumes must be on"
            " ZFS or btrfs and no linked clones; move it, or give it the option replicate=0"
        )
    return Selection(
        volumes=tuple(volumes),
        method="bitmap" if without_snapshots else "snapshot",
        in_use={key: volume for key, volume in volumes_in_use(file).items() if volume in volumes},
        excluded=tuple(excluded),
    )


def volumes_in_use(file: GuestFile) -> dict[str, str]:
    """Return the disks and mount points that a start opens, by key, unless they are marked as shared."""
    return {
        entry.key: entry.volume
        for entry in _entries(file)
        if entry.is_current and _IN_USE.fullmatch(entry.key)
    }


def _entries(file: GuestFile) -> Iterator[_Entry]:
    for section in (file.current, *(file[name] for name in file)):
        for key, text in section.values.items():
            if not (_IN_USE.fullmatch(key) or _IDLE.fullmatch(key)):
                continue
            options = properties(text, "file")
            volume = options.get("volume") or options.get("file", "none")
            is_shared = options.get("shared", "0").lower() not in _FALSE
            if not (
                is_shared or options.get("media") == "cdrom" or volume == "none" or _CLOUD_INIT.search(volume)
            ):
                yield _Entry(
                    key, volume, section is file.current, options.get("replicate", "1").lower() not in _FALSE
                )
