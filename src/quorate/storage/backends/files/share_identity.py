"""Compares what is mounted at a storage's path with its configured share. Contacts no server or resolver.

The kernel may list a share under another name than it was mounted with: NFS 4 follows links and referrals,
and two names of one server share a superblock. Such a name counts once a mount has shown it to be an alias.
"""

from __future__ import annotations

import ipaddress
import posixpath
import re
import shlex
from collections.abc import Mapping
from contextlib import suppress
from typing import Final, NamedTuple

from quorate.base.mounttable import unescaped
from quorate.base.records import Record
from quorate.base.settings import Settings
from quorate.config.storage import Storage
from quorate.storage.names import StorageError

ALIASES: Final = "/run/quorate-storage/aliases"

_NFS: Final = ("nfs", "nfs4")
_SMB: Final = ("cifs", "smb3")
_MAY_HANG: Final = (*_NFS, *_SMB, "ceph", "fuse", "autofs")
_MAX_STEPS: Final = 256
"""Path components to resolve; ends a loop of links."""
_SERVER_AND_PATH: Final = re.compile(r"(\[[^]]*\]|[^:]*):?(.*)", re.DOTALL)
_CEPH_SOURCE: Final = re.compile(r"(?:[^@/]*@[^./]*\.(?P<name>[^=/]*)=|[^/]*:)(?P<path>/.*)?")
"""``USER@FSID.NAME=/PATH`` or ``MONITORS:/PATH``."""


class Mount(NamedTuple):
    source: str
    type: str
    options: str = ""

    def option(self, key: str) -> str:
        return dict(option.partition("=")[::2] for option in self.options.split(",")).get(key, "")


def parse_table(text: str) -> dict[str, Mount]:
    """Parse ``/proc/mounts``, and return the topmost mount at each mount point."""
    rows = (line.split(" ") for line in text.split("\n"))
    return {unescaped(row[1]): Mount(unescaped(row[0]), *row[2:4]) for row in rows if row[2:]}


def read_table(settings: Settings) -> dict[str, Mount]:
    """Return this node's mounts; none if ``settings`` has a root without /proc."""
    with suppress(FileNotFoundError):
        return parse_table(settings.at("/proc/mounts").read_text("utf-8", "surrogateescape"))
    return {}


def resolve(settings: Settings, path: str, mounts: Mapping[str, Mount]) -> str:
    """Follow the links in a path up to the first network file system, which is not accessed."""
    real, pending = "/", path.split("/")
    for _ in range(_MAX_STEPS):
        if not pending:
            break
        parent, real = real, posixpath.normpath(posixpath.join(real, pending.pop(0)))
        if real != "/" and real in mounts and mounts[real].type.startswith(_MAY_HANG):
            break
        with suppress(OSError):  # not a link
            target = settings.at(real).readlink()
            real, pending = "/" if target.is_absolute() else parent, [*str(target).split("/"), *pending]
    return posixpath.normpath(posixpath.join(real, *pending))


def is_nfs_or_smb(mount: Mount) -> bool:
    return mount.type in (*_NFS, *_SMB)


def configured_source(storage: Storage) -> str:
    """Return the share's name. For NFS and CIFS, it is the argument of ``mount``."""
    values = {key: str(value) for key, value in storage.options.items()}
    server = values.get("server", "")
    match storage.kind:
        case "nfs":
            return f"[{server}]:{values['export']}" if ":" in server else f"{server}:{values['export']}"
        case "cifs":
            return f"//{server}/{values['share']}{values.get('subdir', '')}"
        case "cephfs":
            return f"{values.get('fs-name', '(default)')}:{values.get('subdir', '/')}"
    return f"{server}:{values.get('volume', '')}"


def is_configured(settings: Settings, name: str, storage: Storage, mount: Mount) -> bool:
    """Return whether a mount is the storage's share. An automount passes until an access triggers it."""
    if mount.type == "autofs":
        return True
    if storage.kind == "cephfs":
        return _is_configured_cephfs(storage, mount)
    if storage.kind == "glusterfs":  # every server of a pool serves the volume
        volume = str(storage.options.get("volume", ""))
        return mount.type in ("fuse.glusterfs", *_NFS) and _path(volume) in ("/", _split(mount)[1])
    if is_same_share(mount, Mount(configured_source(storage), storage.kind)):
        return True
    return _record(settings, name).read_if_valid(dict) == _alias(storage, mount)


def is_same_share(first: Mount, second: Mount) -> bool:
    """Compare two NFS or SMB mounts."""
    if not any(first.type in family and second.type in family for family in (_NFS, _SMB)):
        return False
    (server, path), (other_server, other_path) = _split(first), _split(second)
    address, other_address = normal_host(first.option("addr")), normal_host(second.option("addr"))
    return path == other_path and (
        server in (other_server, other_address)
        or address == other_server
        # An SMB server can offer different shares under each of its names
        or (first.type in _NFS and address == other_address != "")
    )


def record_alias(settings: Settings, name: str, storage: Storage, mount: Mount) -> None:
    """Accept this mount's source for the storage's present share until the next boot. Raises StorageError."""
    _record(settings, name).write(_alias(storage, mount))


def describe_mismatch(storage: Storage, mountpoint: str, mount: Mount) -> str:
    return (
        f"'{mount.source}' ({mount.type}) is mounted at '{mountpoint}' instead of"
        f" '{configured_source(storage)}' ({storage.kind}): {unmount_advice(mountpoint)}."
        " Data written so far is on the old mount"
    )


def unmount_advice(mountpoint: str) -> str:
    return f"stop the guests that use it on this node, then run 'umount {shlex.quote(mountpoint)}'"


def normal_host(host: str) -> str:
    """Return one spelling for a host name or an IP address."""
    host = host.strip("[]")
    with suppress(ValueError):
        return str(ipaddress.ip_address(host))
    return host.lower().rstrip(".")


def _is_configured_cephfs(storage: Storage, mount: Mount) -> bool:
    if mount.type != "ceph":  # ceph-fuse shows no source; the driver checks its own mount unit
        return mount.type in ("fuse.ceph-fuse", "fuse.ceph")
    source = _CEPH_SOURCE.fullmatch(mount.source)
    if source is None or _path(source["path"] or "") != _path(str(storage.options.get("subdir", ""))):
        return False
    name = source["name"] or mount.option("mds_namespace")
    return not name or storage.options.get("fs-name", name) == name


def _split(mount: Mount) -> tuple[str, str]:
    """Return the normalized server and path."""
    if mount.type in _SMB:
        server, _, path = mount.source.replace("\\", "/").lower().lstrip("/").partition("/")
    else:
        server, path = _SERVER_AND_PATH.findall(mount.source)[0]
    return normal_host(server), _path(path)


def _path(path: str) -> str:
    return posixpath.normpath("/" + path.lstrip("/"))


def _alias(storage: Storage, mount: Mount) -> dict[str, str]:
    return {"share": configured_source(storage), "source": mount.source, "type": mount.type}


def _record(settings: Settings, name: str) -> Record:
    return Record(settings.at(ALIASES) / name, StorageError, mode=0o644, durable=False)
