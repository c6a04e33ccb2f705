"""A volume group on an iSCSI LUN: the option ``base`` of ``lvm`` storages."""

from __future__ import annotations

from typing import Final

from quorate.config.storage import Storage
from quorate.storage.backends.iscsi import multipath
from quorate.storage.backends.iscsi.driver import IscsiDriver
from quorate.storage.backends.iscsi.guest_luns import FILE as GUEST_LUNS, guest_luns
from quorate.storage.backends.iscsi.target import Lun
from quorate.storage.backends.iscsi.users import layers_above
from quorate.storage.backends.lvm.group import (
    GroupState,
    MissingGroupError,
    VolumeGroup,
    configured_storages,
    report,
)
from quorate.storage.backends.pool_identity import WrongPoolError
from quorate.storage.names import StorageError, VolumeMissingError, parse_volume_id
from quorate.storage.tools import run_tool

METADATA_SIZE: Final = "16m"
"""LVM's default of 1 MiB is full at about 1,200 volumes."""


def activate_base(group: VolumeGroup) -> Lun:
    """Log in to the target, and return the group's LUN."""
    name, storage, lun = _base(group)
    if not storage.is_for(group.host.node):
        raise StorageError(f"base storage '{name}' is disabled or not available on node '{group.host.node}'")
    driver = IscsiDriver(name, storage, group.host)
    volume = driver.parse_name(lun)
    driver.activate()
    try:
        return driver.find_lun(volume, rescan=True)
    except VolumeMissingError as err:  # which callers would take for a guest's missing volume
        raise StorageError(
            f"the LUN '{name}:{lun}' of volume group '{group.name}' is not present: check its mapping on the"
            " server"
        ) from err


def require_on_lun(group: VolumeGroup, lun: Lun) -> None:
    """Raise unless the group that LVM finds under this name is on the LUN."""
    try:
        state = group.state()
        if not _is_on(state, lun):
            group.refresh()  # a new login may have renamed the devices
            state = group.state()
    except MissingGroupError:
        _check_paths(group, lun)
        raise
    if not _is_on(state, lun):
        _check_paths(group, lun)
        raise WrongPoolError(
            f"volume group '{group.name}' is on {', '.join(state.paths)}, not on its LUN '{lun.name}':"
            " rename that group with 'vgrename' or, if it was moved, change the storage's option 'base'",
            "pvs",
        )


def check_base_writable(group: VolumeGroup) -> None:
    """Raise for a write-protected LUN, which a multipath device does not always show."""
    name, storage, lun = _base(group)
    driver = IscsiDriver(name, storage, group.host)
    if driver.find_lun(driver.parse_name(lun)).is_read_only:
        raise StorageError(
            f"volume group '{group.name}' is read-only: its LUN '{name}:{lun}' is write-protected, check this"
            " node's access on the server"
        )


def check_base(group: VolumeGroup) -> None:
    """Raise if the group's LUN is known to be replaced. Does not contact the server."""
    name, storage, lun = _base(group)
    driver = IscsiDriver(name, storage, group.host)
    driver.check_identity(driver.parse_name(lun))


def create_group(group: VolumeGroup) -> None:
    """Create the group on its LUN, unless it is already there. A LUN with any other content is refused."""
    name, storage, _ = _base(group)
    if not storage.is_for(group.host.node):
        raise StorageError(
            f"base storage '{name}' is not available here: add the storage on a node that has it"
        )
    lun = activate_base(group)
    _check_paths(group, lun)
    device = lun.path
    if set(lun.links) & set(guest_luns(group.host)):
        raise StorageError(
            f"device '{device}' is or was a guest's disk: if no guest needs it, delete its line in"
            f" /etc/pve/{GUEST_LUNS}"
        )
    what = f"unable to create volume group '{group.name}' on '{device}'"
    with group.lock():
        found = run_tool(["wipefs", "--no-act", "--noheadings", "--output", "TYPE", str(device)], what)
        signatures = sorted(set(found.stdout.split()))
        if signatures == ["LVM2_member"]:
            # Without a group it is what an interrupted attempt left, and holds no data
            other = report("pvs", "vg_name", [str(device)], what)[0].get("vg_name")
            if other == group.name:
                return
            if other:
                raise StorageError(f"device '{device}' is already used by volume group '{other}'")
        elif signatures:
            raise StorageError(
                f"device '{device}' is not empty ({', '.join(signatures)}): if nothing needs its data,"
                f" erase it with 'wipefs --all {device}'"
            )
        try:
            group.state()
        except MissingGroupError:
            if not signatures:
                group.change(["pvcreate", "--metadatasize", METADATA_SIZE, str(device)], what)
            group.change(["vgcreate", group.name, str(device)], what)
        else:
            raise StorageError(f"{what}: a group of that name exists on another device")


def _is_on(state: GroupState, lun: Lun) -> bool:
    return not state.devices.isdisjoint(layers_above(lun.disks))


def _check_paths(group: VolumeGroup, lun: Lun) -> None:
    """Explain why LVM ignores a LUN: it takes its disks for the paths of a multipath device."""
    if not lun.is_multipath and (len(lun.disks) > 1 or multipath.is_registered(lun.wwid)):
        raise StorageError(
            f"LVM ignores the LUN of volume group '{group.name}', because no multipath device joins its paths"
            f" ({', '.join(lun.disks)}). Its data is unharmed: stop this node's guests on it, then run"
            f" '{multipath.setup_command(lun.wwid)}'"
        )


def _base(group: VolumeGroup) -> tuple[str, Storage, str]:
    base = parse_volume_id(str(group.storage.options["base"]))
    storage = configured_storages(group.host).get(base.storage)
    if storage is None:
        raise StorageError(f"base storage '{base.storage}' does not exist")
    if storage.kind != "iscsi":
        raise StorageError(f"base storage '{base.storage}' is of type '{storage.kind}', not 'iscsi'")
    return base.storage, storage, base.name
