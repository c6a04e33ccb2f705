"""Allocates, lists and frees a container's volumes. All functions raise GuestError."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from typing import Final

from quorate.guests.core.config.sizes import size_text
from quorate.guests.core.errors import GuestError
from quorate.guests.core.guest import GuestVolume
from quorate.guests.core.replicas.volume_changes import release_volume_name
from quorate.guests.lxc.config.options import MOUNT_POINTS, UNUSED, VOLUMES, MountPoint
from quorate.guests.lxc.disks import activation, file_systems
from quorate.node.host import Host
from quorate.schema.properties import properties
from quorate.storage.location import BlockDevice, Directory
from quorate.storage.names import StorageError, VolumeInUseError, VolumeName, parse_any_name, parse_volume_id
from quorate.storage.replicas.paths import has_record
from quorate.storage.storages import Storages

CONTENT: Final = "rootdir"
MIN_SIZE: Final = 4 << 20
"""Bytes; a smaller ext4 has no journal."""


def allocate(host: Host, storage: str, vmid: int, size: int, *, owner: tuple[int, int]) -> str:
    """Create an empty volume and return its ID: ext4 on a raw volume, or a directory tree.

    ``size``: bytes; 0 for a tree without a limit. ``owner``: the node's UID and GID of the container's root.
    """
    storages = Storages(host)
    with failing(), ExitStack() as undo:
        check_storage(host, storage)
        form = storages.driver(storage).container_format(size)
        if form == "raw" and size < MIN_SIZE:
            raise GuestError(
                f"a container's volume on storage '{storage}' needs a size of at least {size_text(MIN_SIZE)}:"
                " only directories, btrfs and ZFS have volumes without one"
            )
        volid = storages.allocate(storage, vmid, size, format=form)
        undo.callback(free_volumes, host, [volid])
        if form == "raw":
            with activation.unmounted_device(host, vmid, volid) as device:
                file_systems.create(device, owner, f"unable to create a file system on volume '{volid}'")
        else:
            tree = storages.map_volume(volid)
            os.chown(tree, *owner)
            tree.chmod(0o755)
        undo.pop_all()
    return volid


def create_volumes(
    host: Host,
    vmid: int,
    conf: Mapping[str, str],
    undo: ExitStack,
    *,
    owner: tuple[int, int],
    storage: str = "local",
    known: Collection[str] = (),
) -> dict[str, str]:
    """Allocate each ``STORAGE:GIB`` in ``conf``, and check that the other volumes exist.

    Returns the new values by key, with their real ``size``. Closing ``undo`` frees the new volumes.
    ``storage``: for values that name none. ``known``: the volume IDs that the container has already.
    """
    values = {}
    with failing():
        for key in (key for key in MOUNT_POINTS if key in conf):
            point = MountPoint.parse(key, conf[key])
            volid = point.volid
            if point.new is not None:
                volid = allocate(host, point.new[0] or storage, vmid, point.new[1], owner=owner)
                undo.callback(free_volumes, host, [volid])
            if volid is not None:
                check_storage(host, parse_volume_id(volid).storage)
                values[key] = with_real_size(host, point.with_options(volid)).to_text()
                if volid not in known:
                    Storages(host).check_base(volid)
    return values


def with_real_size(host: Host, point: MountPoint) -> MountPoint:
    """Return the mount point with the size that its volume has on the storage."""
    with failing():
        size = Storages(host).info(point.volume).size
    return point.with_options(size=volume_size_text(size))


def volume_size_text(size: int) -> str:
    """Return a mount point's ``size``; Proxmox VE writes ``0T`` for a tree without a limit."""
    return size_text(size) if size else "0T"


def check_storage(host: Host, storage: str, node: str | None = None) -> None:
    """Refuse a storage that cannot hold containers on ``node`` (None: this one)."""
    with failing():
        if CONTENT not in Storages(host).storage(storage, node).contents:
            raise GuestError(
                f"storage '{storage}' does not support container directories: choose another one, or add"
                f" '{CONTENT}' to its content types"
            )


def free_volume(host: Host, volid: str) -> None:
    """Delete a volume with its snapshots, unless it is mounted or another config entry leads to it."""
    from quorate.guests.core.replicas.state import await_runs
    from quorate.guests.core.volumes.deletion import delete_volume  # keeps it out of a start's imports

    storages, owner = Storages(host), volume_name(volid).owner
    with failing():
        if owner and has_record(host.settings, owner) and isinstance(storages.location(volid), BlockDevice):
            await_runs(host, owner)  # one may have a snapshot of it open
        if activation.mounted_device(host, volid) is not None or storages.is_open(volid):
            raise VolumeInUseError(f"volume '{volid}' is in use")
        release_volume_name(host, volid)
        delete_volume(host, volid)


def free_volumes(host: Host, volids: Iterable[str]) -> list[str]:
    """Delete volumes that no config names any more; warn of those that remain, and return them."""
    remaining = []
    for volid in volids:
        try:
            free_volume(host, volid)
        except GuestError as err:
            is_needed = isinstance(err.__cause__, VolumeInUseError)
            advice = "its data is kept" if is_needed else "delete it with 'pvesm free'"
            host.out.warning(f"could not remove volume '{volid}', {advice}: {err}")
            remaining.append(volid)
    return remaining


def guest_volumes(conf: Mapping[str, str]) -> list[GuestVolume]:
    """List a section's volumes as `Guest.volumes` describes, also those of lines that are wrong otherwise."""
    found = []
    present = VOLUMES.intersection(conf)
    for key in (key for key in (*MOUNT_POINTS, *UNUSED) if key in present):
        options = properties(conf[key], "volume")
        point = MountPoint(key, options.pop("volume", ""), options)
        if point.volid is not None and ":" in point.volid:
            in_use = key not in UNUSED
            backup, replicate = in_use and point.backup, point.replicate
            found.append(
                GuestVolume(key=key, volid=point.volid, in_use=in_use, backup=backup, replicate=replicate)
            )
    return found


def attached_volumes(conf: Mapping[str, str]) -> dict[str, str]:
    """Return the IDs of the volumes that a section mounts, by key."""
    return {volume.key: volume.volid for volume in guest_volumes(conf) if volume.in_use}


def volume_at(conf: Mapping[str, str], key: str) -> MountPoint:
    """Return the mount point or unused volume ``key``, which must be on a storage."""
    if key not in conf:
        raise GuestError(f"the container has no '{key}'")
    with failing():
        point = MountPoint.parse(key, conf[key])
    if point.volid is None:
        raise GuestError(f"'{key}' is not a volume on a storage, but '{point.volume}'")
    return point


def volume_name(volid: str) -> VolumeName:
    """Return what a volume's ID says about it, on a storage of any type."""
    with failing():
        return parse_any_name(parse_volume_id(volid).name)


def is_tree(host: Host, volid: str) -> bool:
    """Return whether a volume is a directory tree rather than a raw image or device. No I/O."""
    with failing():
        return isinstance(Storages(host).location(volid), Directory)


@contextmanager
def failing() -> Iterator[None]:
    """Raise the errors of storages, system calls and config values as GuestError."""
    try:
        yield
    except (StorageError, ValueError) as err:
        raise GuestError(str(err)) from err
    except OSError as err:
        raise GuestError(f"{err.strerror}" + (f" ('{err.filename}')" if err.filename else "")) from err
