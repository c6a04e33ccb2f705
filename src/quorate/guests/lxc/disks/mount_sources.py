"""Turns one mount point of a container's config into a detached mount: a volume, a bind or a device mount.

`mounts` attaches them. All functions raise GuestError.
"""

from __future__ import annotations

import errno
import os
import socket
import stat
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.process.commands import CommandError, start
from quorate.cfs.errors import CfsError
from quorate.guests.core import recovery_notes
from quorate.guests.core.errors import GuestError
from quorate.guests.lxc.config.idmap import IdMap, mount_ranges
from quorate.guests.lxc.config.options import MountPoint, MountType
from quorate.guests.lxc.disks import activation, file_systems
from quorate.guests.lxc.disks.activation import ActiveVolume
from quorate.guests.lxc.disks.loop_devices import loop_device
from quorate.guests.lxc.jail import mount_calls
from quorate.guests.lxc.jail.mount_calls import Attribute
from quorate.guests.lxc.jail.tree_walk import open_directory
from quorate.node.host import Host
from quorate.storage.location import File
from quorate.storage.names import StorageError, VolumeName, guest_of, parse_volume_id
from quorate.storage.storages import Storages
from quorate.storage.tools import run_tool
from quorate.storage.traits import traits_of

_QUOTA: Final = ("usrjquota=aquota.user", "grpjquota=aquota.group", "jqfmt=vfsv0")
_LOCAL_FILE_SYSTEMS: Final = ("ext2/ext3", "xfs", "btrfs", "zfs", "f2fs", "tmpfs", "overlayfs")
"""As stat(1) names them."""
_NO_ACL: Final = "noacl"


@dataclass(frozen=True, slots=True)
class Mount:
    """A detached mount. It is gone when ``fd`` is closed, unless it was attached.

    It has no path: a tool gets it through `sandbox`.
    """

    point: MountPoint
    fd: int
    device: Path | None = None
    """The block device, if it has one. With ``quota``, the container needs it."""


@contextmanager
def open_mount(
    host: Host, vmid: int, point: MountPoint, ids: IdMap | None, *, snapshot: str | None = None
) -> Iterator[Mount]:
    """Yield a detached mount. Afterwards its volume is released, unless it was attached or is mounted anyway.

    ``ids``: the container's map; None shows the IDs as they are on the disk. ``snapshot``: of a volume.
    """
    with ExitStack() as stack:
        if point.volid is not None:
            stack.callback(activation.release_or_warn, host, vmid, ActiveVolume(point.volid, snapshot))
        what = f"unable to mount {point.key} ('{point.volume}')"
        try:
            mount = _open(host, vmid, point, ids, snapshot, what)
            stack.callback(os.close, mount.fd)
            _apply_options(mount, ids, is_snapshot=snapshot is not None and point.volid is not None)
        except OSError as err:
            raise GuestError(f"{what}: {err.strerror}") from err
        except (StorageError, CommandError, ValueError) as err:
            raise GuestError(str(err) if str(err).startswith(what) else f"{what}: {err}") from err
        yield mount


def check_mountable(volume: VolumeName) -> None:
    """Raise ValueError unless a container can mount this kind of volume."""
    if volume.content != "images" or volume.format not in ("raw", "subvol"):
        raise ValueError(
            "containers need raw volumes or subvolumes: a VM's image or a file cannot be mounted"
        )


def is_out_of_reach(host: Host, volid: str | None) -> bool:
    """Return whether no other node can reach a volume. A share or LUN may lack ``shared`` by mistake."""
    if volid is None:
        return False
    storages = Storages(host)
    storage = storages.storage(parse_volume_id(volid).storage)
    if storage.shared:
        return False
    if isinstance(location := storages.location(volid), File):
        argv = ["stat", "--file-system", "--format=%T", "--", str(location.path)]
        return run_tool(argv, f"unable to examine '{location.path}'").stdout.strip() in _LOCAL_FILE_SYSTEMS
    return traits_of(storage.kind).is_thin


def _open(
    host: Host, vmid: int, point: MountPoint, ids: IdMap | None, snapshot: str | None, what: str
) -> Mount:
    if point.type is MountType.BIND:
        return _bind(host, point, host.settings.at(point.volume), follow_links=False)
    if point.type is MountType.DEVICE:
        device = Path(point.volume)
        if not stat.S_ISBLK(device.stat().st_mode):
            raise OSError(errno.ENOTBLK, "it is not a block device")
        return _mount_device(host, point, device, ids, what, read_only=point.read_only)
    storages, volid = Storages(host), point.volume
    storage, name = parse_volume_id(volid)
    volume = storages.driver(storage).parse_name(name)
    check_mountable(volume)
    if snapshot is not None:
        storages.check_snapshots(volid)
        if (source := storages.snapshot_file_system(volid, snapshot)) is not None:
            return Mount(point, mount_calls.mount_file_system(*source, ["ro"]))
    read_only = point.read_only or volume.is_base or snapshot is not None
    with activation.activating(host, vmid, ActiveVolume(volid, snapshot)) as path:
        if not path.exists():
            storages.info(volid)  # explains a missing volume
        if volume.format == "subvol":
            return _bind(host, point, path, follow_links=True)
        if not path.is_file():
            return _mount_device(host, point, path, ids, what, read_only=read_only)
        is_stale = partial(_is_locked_by_fenced_node, host, vmid, volid)
        with loop_device(path, read_only=read_only, is_lock_stale=is_stale) as device:
            return _mount_device(host, point, device, ids, what, read_only=read_only)


def _is_locked_by_fenced_node(host: Host, vmid: int, volid: str) -> bool:
    """A file server keeps a dead node's lock, with NFS 3 until that node returns. MMP still applies."""
    try:
        fenced, members = recovery_notes.fenced_nodes(host.cfs, vmid, host.node), host.cfs.members().nodes
    except CfsError:
        return False
    offline = [node for node in fenced if node not in members or not members[node].online]
    if not offline or guest_of(volid) != vmid:
        return False
    host.out.warning(f"ignoring the lock on '{volid}': node '{offline[0]}' is fenced and has not returned")
    return True


def _bind(host: Host, point: MountPoint, source: Path, *, follow_links: bool) -> Mount:
    """``follow_links``: the path is a storage's, which no container can write to."""
    if point.quota:
        host.out.warning(f"{point.key}: 'quota' has no effect on a directory")
    with ExitStack() as stack:
        start_at, rest = (source, "") if follow_links else (Path("/"), str(source))
        stack.callback(os.close, root := os.open(start_at, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC))
        stack.callback(os.close, directory := open_directory(root, rest))
        return Mount(point, mount_calls.clone_mount(directory))


def _mount_device(
    host: Host, point: MountPoint, device: Path, ids: IdMap | None, what: str, *, read_only: bool
) -> Mount:
    found = file_systems.identify(device, what)
    kind = found.kind
    if kind is None and point.type is MountType.DEVICE:
        probe = ["blkid", "--probe", "--match-tag", "TYPE", "--output", "value", "--", str(device)]
        kind = run_tool(probe, what, accept=(0, 2)).stdout.strip()
    if not kind:
        raise ValueError("it has no file system that containers can use (ext4, XFS or btrfs)")
    options = [name for name in point.mount_options if name in ("discard", "lazytime")]
    if read_only:
        options = ["ro", *file_systems.WITHOUT_RECOVERY.get(kind, ())]
    elif point.quota and (ids or kind != file_systems.EXT4):
        host.out.warning(f"{point.key}: 'quota' has no effect: it needs ext4 and a privileged container")
    elif point.quota:
        options += _QUOTA
    is_protected = found.last_user is not None and not read_only and not activation.is_claimed(device)
    # Either this node crashed and no other has had it since, or it is a copy of a mounted volume
    if is_protected and (found.last_user == socket.gethostname() or is_out_of_reach(host, point.volid)):
        file_systems.clear_mount_protection(device, what)
    elif is_protected:
        host.out.error(
            f"{point.key} was not unmounted on '{found.last_user}': waiting up to a minute to make sure that"
            " it is no longer in use there"
        )
    try:
        return Mount(point, _mount(host, point, kind, device, options), device)
    except OSError as err:
        if err.errno == errno.EBUSY and is_protected:
            raise OSError(err.errno, f"it is mounted on '{found.last_user}': stop it there first") from err
        hint = ": see 'dmesg', and try 'pct fsck'" if err.errno in (errno.EINVAL, errno.EUCLEAN) else ""
        raise OSError(err.errno, f"{err.strerror}{hint}") from err


def _mount(host: Host, point: MountPoint, kind: str, device: Path, options: list[str]) -> int:
    if point.acl is False:
        try:
            return mount_calls.mount_file_system(kind, str(device), [*options, _NO_ACL])
        except mount_calls.RejectedOptionError:
            host.out.warning(f"{point.key}: 'acl=0' has no effect: this kernel's {kind} always has ACLs")
    return mount_calls.mount_file_system(kind, str(device), options)


def _apply_options(mount: Mount, ids: IdMap | None, *, is_snapshot: bool) -> None:
    point = mount.point
    attributes = Attribute.RO if point.read_only or is_snapshot else Attribute.NONE
    for name in point.mount_options:
        attributes |= Attribute.__members__.get(name.upper(), Attribute.NONE)
    mount_calls.set_attributes(mount.fd, attributes)
    if ids and point.idmap is not None:
        with _user_namespace(mount_ranges(point.idmap, ids)) as namespace:
            try:
                mount_calls.set_id_map(mount.fd, namespace)
            except OSError as err:
                text = f"its file system does not support 'idmap' ({err.strerror}): remove that option"
                raise OSError(err.errno, text) from err


@contextmanager
def _user_namespace(ids: IdMap) -> Iterator[int]:
    """A namespace needs a process while its maps are written; ``cat`` echoes once it is inside."""
    with start(["unshare", "--user", "cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        os.write(process.stdin.fileno(), b".")
        if not process.stdout.read(1):
            raise OSError(errno.EPERM, "unable to create a user namespace for 'idmap'")
        for kind in "ug":
            Path(f"/proc/{process.pid}/{kind}id_map").write_text(ids.kernel_text(kind))
        namespace = os.open(f"/proc/{process.pid}/ns/user", os.O_RDONLY | os.O_CLOEXEC)
    try:
        yield namespace
    finally:
        os.close(namespace)
