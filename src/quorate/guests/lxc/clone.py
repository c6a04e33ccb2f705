"""Converts a container to a template, and copies or links its volumes for a clone. Raises GuestError."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.config.guest import PENDING, GuestFile, is_true
from quorate.config.keyvalue import KeyValues
from quorate.guests.core import templates
from quorate.guests.core.bandwidth import copy_speed
from quorate.guests.core.cloning import CloneRequest
from quorate.guests.core.config.cluster_defaults import new_mac
from quorate.guests.core.config.nic_addresses import vlan_test
from quorate.guests.core.config.nic_vlans import confine_new_nics
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.errors import GuestError
from quorate.guests.core.snapshots import BOOKKEEPING, copy_raw_lines
from quorate.guests.lxc import setup
from quorate.guests.lxc.config.idmap import id_map
from quorate.guests.lxc.config.options import UNUSED, MountPoint, hostname, mount_points, nics
from quorate.guests.lxc.credentials import Logins, preparing_identity
from quorate.guests.lxc.disks import mounts
from quorate.guests.lxc.disks.snapshots import mark_unmounted, snapshot_blocker
from quorate.guests.lxc.disks.tree_copy import copy_volume
from quorate.guests.lxc.disks.volumes import (
    attached_volumes,
    check_storage,
    failing,
)
from quorate.guests.lxc.jail.confined import run_confined
from quorate.guests.lxc.run.runtime import is_running
from quorate.node.host import Host
from quorate.storage.driver import Feature
from quorate.storage.location import File
from quorate.storage.names import parse_volume_id
from quorate.storage.storages import Storages

FEATURES: Final = ("snapshot", "clone", "copy")
"""``clone`` is a linked clone, ``copy`` a full one."""

_NOT_COPIED: Final = frozenset((*UNUSED, *BOOKKEEPING, "template"))


def make_template(host: Host, vmid: int) -> None:
    """Turn a stopped container into a template. An interrupted conversion can be repeated."""
    config = ConfigStore(host, vmid, "lxc")
    with config.opened() as file, failing():
        check_convertible(host, vmid, file)
        conf = file.current.values
        volumes = attached_volumes(conf)
        possible = templates.to_convert(config, volumes)
        if not any(map(templates.is_base, volumes.values())):
            # Base images are read-only: replay their journals, and create the mount points, while possible
            with mounts.mounted(host, vmid, file.current, keys=volumes):
                pass

        def with_volume(key: str, volid: str) -> str:
            return MountPoint.parse(key, conf[key]).with_options(volid).to_text()

        templates.convert(config, file, possible, with_volume)
        for key, volid in attached_volumes(conf).items():
            if not _can_link(host, volid, None):
                host.out.line(f"{key}: its storage has no linked clones of containers, so clones get a copy")


def check_convertible(host: Host, vmid: int, file: GuestFile) -> None:
    """Raise unless the container can become a template."""
    templates.check_config(host, vmid, "CT", file)
    if is_running(host.settings, vmid):
        raise GuestError("you can't convert a CT to template if the CT is running")
    if PENDING["lxc"] in file and file[PENDING["lxc"]].values:
        raise GuestError("unable to create template: apply or revert the pending changes first")


@dataclass(frozen=True, slots=True)
class ContainerCloner:
    """See `Cloner`."""

    config: ConfigStore
    request: CloneRequest
    lock = "create"

    def hold_source(self) -> AbstractContextManager[GuestFile]:
        return self.config.locked_as("disk")

    def plan(self, source: KeyValues) -> list[str]:
        host, request = self.config.host, self.request
        if request.snapshot is None and is_running(host.settings, self.config.vmid):
            raise GuestError(
                "Full clone of a running container is only possible from a snapshot: stop it, or use"
                " 'snapname'"
            )
        with failing():
            linked = _keys_to_link(host, source.values, request)
            storages = [
                _storage_for(each, each.key in linked, request) for each in mount_points(source.values)
            ]
            for name in storages:
                check_storage(host, name)
        return storages

    def build(self, source: KeyValues, new_vmid: int, created: list[str]) -> GuestFile:
        host, request = self.config.host, self.request
        with failing():
            linked = _keys_to_link(host, source.values, request)
            file = _new_config(host, new_vmid, source, request)
            for point in mount_points(source.values):
                if point.key in linked:
                    copy = _link(host, point, new_vmid, request.snapshot)
                else:
                    copy = _copy(
                        host, self.config.vmid, point, new_vmid, _storage_for(point, False, request), request
                    )
                created.append(copy.volume)
                file.current.values[point.key] = copy.to_text()
            _give_identity(host, new_vmid, file.current)
        return file


def has_feature(host: Host, conf: Mapping[str, str], feature: str, snapshot: str | None) -> bool:
    """Return whether one of `FEATURES` is possible. ``conf``: the snapshot's, if any. No I/O."""
    is_template = is_true(conf.get("template"))
    if feature == "snapshot":
        return not is_template and snapshot_blocker(host, conf) is None
    with failing():
        volids = [point.volid for point in mount_points(conf)]
    if None in volids or (feature == "clone" and not is_template and snapshot is None):
        return False
    return feature == "copy" or all(_can_link(host, str(volid), snapshot) for volid in volids)


def _keys_to_link(host: Host, conf: Mapping[str, str], options: CloneRequest) -> set[str]:
    if "rootfs" not in conf:
        raise GuestError("unable to clone a container that has no 'rootfs': set one, or restore a backup")
    for point in mount_points(conf):
        if point.volid is None:
            raise GuestError(
                f"unable to clone mountpoint '{point.key}' (type {point.type.value}): remove it for the clone"
            )
    is_template = is_true(conf.get("template"))
    if options.full or (options.full is None and not is_template):
        return set()
    if not is_template and options.snapshot is None:
        raise GuestError("linked clones need a template, or a snapshot on some storages: use 'full'")
    volumes = attached_volumes(conf)
    linked = {key for key, volid in volumes.items() if _can_link(host, volid, options.snapshot)}
    if options.full is False and (rest := sorted(volumes.keys() - linked)):
        raise GuestError(f"Linked clone feature for '{volumes[rest[0]]}' is not available: use 'full'")
    if linked and options.storage:
        raise GuestError("a linked clone stays on its template's storage: use 'full' for another one")
    return linked


def _can_link(host: Host, volid: str, snapshot: str | None) -> bool:
    """The linked clone of a plain file would be a qcow2 image, which cannot be mounted."""
    storages = Storages(host)
    with failing():
        features = storages.features(volid, snapshot)
        is_plain_file = isinstance(storages.location(volid), File) and Feature.SNAPSHOT not in features
    return Feature.LINKED_CLONE in features and not is_plain_file


def _storage_for(point: MountPoint, is_linked: bool, options: CloneRequest) -> str:
    return (None if is_linked else options.storage) or parse_volume_id(point.volume).storage


def _new_config(host: Host, vmid: int, source: KeyValues, options: CloneRequest) -> GuestFile:
    file = GuestFile("", vmid)
    values = file.current.values
    values.update({key: value for key, value in source.values.items() if key not in _NOT_COPIED})
    for nic in nics(confine_new_nics(source.values, {}, vlan_test(host))):
        values[nic.key] = nic.with_options(hwaddr=new_mac(host)).to_text()
    if options.name:
        values["hostname"] = options.name
    copy_raw_lines(source, file.current)
    file.current.notes = options.description or (source.notes if options.snapshot is None else None)
    return file


def _link(host: Host, point: MountPoint, vmid: int, snapshot: str | None) -> MountPoint:
    host.out.line(f"create linked clone of mountpoint {point.key} ({point.volume})")
    volid = Storages(host).clone(point.volume, vmid, snapshot)
    if snapshot is not None:
        mark_unmounted(host, vmid, volid)
    return point.with_options(volid)


def _copy(
    host: Host, vmid: int, point: MountPoint, new_vmid: int, storage: str, options: CloneRequest
) -> MountPoint:
    host.out.line(f"create full clone of mountpoint {point.key} ({point.volume})")
    speed = copy_speed(host, "clone", point.volume, storage, limit=options.limit)
    return copy_volume(
        host, vmid, point, storage=storage, new_vmid=new_vmid, speed=speed, snapshot=options.snapshot
    )


def _give_identity(host: Host, vmid: int, section: KeyValues) -> None:
    points = list(mount_points(section.values))
    if section.values.get("ostype") != "unmanaged" and not points[0].read_only:
        with (
            preparing_identity(host, hostname(vmid, section.values), Logins()) as identity,
            mounts.mounted(host, vmid, section) as root,
        ):
            ids = id_map(section)
            has_sshd = run_confined(root, ids, Path("/etc/ssh").is_dir)
            setup.after_clone(host, vmid, section.values, root, ids, identity(has_sshd))
    else:
        host.out.line(f"CT {vmid} is unmanaged or read-only, so it keeps any SSH host keys of its source")
