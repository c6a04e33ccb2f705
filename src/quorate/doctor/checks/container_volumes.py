"""Finds mount points that this node's containers could not mount. Blocks on a hanging storage."""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from quorate.doctor.checks.containers import local_configs
from quorate.doctor.problems import Kind, Trouble
from quorate.guests.lxc.config.options import MountPoint, MountType, mount_points
from quorate.guests.lxc.disks.volumes import CONTENT
from quorate.guests.lxc.jail.tree_walk import open_directory
from quorate.node.host import Host
from quorate.storage.location import Directory, File
from quorate.storage.names import StorageError, parse_volume_id
from quorate.storage.storages import Storages


def check_container_volumes(host: Host) -> list[Trouble]:
    """Return the problems for ``pvecm doctor``. Raises OSError."""
    storages, troubles = Storages(host), []
    users: dict[str, list[int]] = {}
    for vmid, point in _mount_points(host):
        try:
            if point.type is not MountType.VOLUME:
                _check_path(host, point)
            elif point.volid is not None:
                name = parse_volume_id(point.volid).storage
                if CONTENT not in storages.storage(name).contents:
                    users.setdefault(name, []).append(vmid)
                _check_volume(storages, point.volid)
        except (OSError, StorageError) as err:
            evidence = f"CT {vmid}: {point.key}: {err.strerror if isinstance(err, OSError) else err}"
            commands = (f"pct config {vmid}", *(["pvesm status"] if point.volid else []))
            troubles.append(Trouble(Kind.CT_CANNOT_START, evidence, commands, f"guest/{vmid}"))
    for name, vmids in users.items():
        evidence = f"storage '{name}': CT {', '.join(map(str, dict.fromkeys(vmids)))}"
        contents = ",".join(sorted({*storages.storage(name).contents, CONTENT} - {"none"}))
        troubles.append(
            Trouble(
                Kind.CT_STORAGE_CONTENT,
                evidence,
                (f"pvesm set {name} --content {contents}",),
                f"storage/{host.node}/{name}",
            )
        )
    return troubles


def _mount_points(host: Host) -> Iterator[tuple[int, MountPoint]]:
    """Yield the mount points, skipping containers whose lock means that volumes may not exist here."""
    for vmid, section in local_configs(host):
        if section.values.get("lock") not in ("create", "destroyed", "migrate", "rollback"):
            with suppress(ValueError):  # `containers` reports it
                yield from ((vmid, point) for point in mount_points(section.values))


def _check_path(host: Host, point: MountPoint) -> None:
    if point.type is MountType.DEVICE:
        if not Path(point.volume).is_block_device():
            raise OSError(errno.ENOTBLK, f"there is no block device '{point.volume}'")
        return
    root = os.open("/", os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.close(open_directory(root, str(host.settings.at(point.volume))))
    finally:
        os.close(root)


def _check_volume(storages: Storages, volid: str) -> None:
    location = storages.location(volid)
    if not (isinstance(location, File | Directory) and location.path.exists()):  # saves running a tool
        storages.info(volid)
