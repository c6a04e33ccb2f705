"""Unmounts NFS and SMB shares that are wrong, stale or no longer configured, unless they are in use."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from quorate.base.lock import LockTimeoutError, file_lock
from quorate.base.process.commands import CommandError
from quorate.base.records import Record
from quorate.base.settings import Settings
from quorate.config.storage import Storage, parse_storages, skipped_storages
from quorate.node.host import Host
from quorate.storage.backends.files import mount_points, share_identity, shares
from quorate.storage.identity import guest_disks, records
from quorate.storage.names import StorageError

MOUNTS: Final = "/run/quorate-storage/mounts"
"""Has the path of each storage's mount, which storage.cfg no longer shows after its removal."""
TIMEOUT: Final = 20.0
"""Seconds for ``umount``. On a dead server it detaches the mount at once, and then waits in vain."""


@contextmanager
def mount_lock(settings: Settings, name: str) -> Iterator[None]:
    """Serialize mounting and unmounting a storage on this node. Raises StorageError, OSError."""
    try:
        with file_lock(settings.at(f"/run/quorate-storage/locks/{name}"), shares.MOUNT_SECONDS, mode=0o600):
            yield
    except LockTimeoutError as err:
        raise StorageError(
            f"unable to activate storage '{name}' - another process is still mounting it: check its server"
        ) from err


def unmount(host: Host, name: str, storage: Storage) -> str | None:
    """Unmount the share at a storage's path; return why it stays, if it does. Hold `mount_lock`."""
    settings, path = host.settings, _path(storage)
    mount = _own_mount(settings, path)
    if mount is None:
        return "the administrator has mounted it"
    for other_name, other in parse_storages(records.read_config(settings)).items():
        if other_name == name and _path(other) == path and not records.is_current(settings, name, storage):
            return "the storage has changed meanwhile"
        is_rival = other.kind in shares.PORTS and other.is_for(host.node) and _path(other) == path
        if other_name != name and is_rival:
            return f"storage '{other_name}' has the same path"
    if containers := _running_containers(settings, name, storage):
        return f"CT {containers[0]} uses it"
    try:
        # Never lazy or forced, so that the kernel refuses while a file is open
        host.run(
            ["umount", "--no-canonicalize", "--internal-only", "--", str(settings.at(path))], timeout=TIMEOUT
        )
    except CommandError as err:
        if share_identity.read_table(settings).get(path) == mount:
            return "it is in use" if "busy" in err.stderr else str(err)
    return None


def remember(settings: Settings, name: str, storage: Storage) -> None:
    """Note a storage's mount for `release`. Raises StorageError."""
    if mount := _own_mount(settings, _path(storage)):
        _record(settings, name).write({"kind": storage.kind, "path": _path(storage), "source": mount.source})


def abandoned(settings: Settings, storages: Mapping[str, Storage]) -> dict[str, Storage]:
    """Return type and path of each removed storage whose mount no other storage is on."""
    removed = {}
    for name in {file.name for file in settings.at(MOUNTS).glob("[!.]*")} - storages.keys():
        former = _record(settings, name).read_if_valid(_former_storage)
        places = (each.options.get(key, "") for each in storages.values() for key in ("path", "repository"))
        if former and not any(Path(str(place)).is_relative_to(_path(former)) for place in places):
            removed[name] = former
    return removed


def release(host: Host, name: str) -> str | None:
    """Unmount a removed storage's share; return why it stays, if it does. Raises StorageError, OSError."""
    settings = host.settings
    if not _record(settings, name).path.exists():
        return None
    with mount_lock(settings, name):
        text = records.read_config(settings)
        former = abandoned(settings, parse_storages(text)).get(name)
        if former is None or name in skipped_storages(text) or not host.cfs.mounted():
            return None
        mount = _own_mount(settings, _path(former))
        if mount and mount.source == former.options["source"] and (reason := unmount(host, name, former)):
            return reason
        _record(settings, name).write(None)
    return None


def _former_storage(values: Mapping[str, str]) -> Storage:
    options = {key: values[key] for key in ("path", "source")}
    return Storage(kind=values["kind"], content="", shared=True, options=options)


def _own_mount(settings: Settings, path: str) -> share_identity.Mount | None:
    """A mount of /etc/fstab or a unit, of another type, or that the path only links to, is not ours."""
    mount = share_identity.read_table(settings).get(path)
    if mount is None or not share_identity.is_nfs_or_smb(mount) or mount_points.is_declared(settings, path):
        return None
    return mount


def _running_containers(settings: Settings, name: str, storage: Storage) -> list[int]:
    """A container has its own copy of the mount, so it does not keep the node's busy."""
    with suppress(FileNotFoundError):
        sockets = settings.at("/proc/net/unix").read_text("utf-8", "replace")
        if running := set(map(int, re.findall(r"/lxc/(\d+)/command", sockets))):
            configs = guest_disks.configs(settings)
            return [
                vmid for vmid, text in configs if vmid in running and guest_disks.is_user(text, name, storage)
            ]
    return []


def _path(storage: Storage) -> str:
    return str(storage.options.get("path", "")).rstrip("/")


def _record(settings: Settings, name: str) -> Record:
    return Record(settings.at(MOUNTS) / name, StorageError, mode=0o644, durable=False)
