"""The one privilege check for a container's options: at create, set, clone, rollback and restore.

Every function raises ApiError 403. Volumes, storages and host paths are decided by `authorize`.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Final

from quorate.api.dispatch.caller import Caller
from quorate.api.operations.cluster.options import require_tags
from quorate.api.operations.nodes.guest.common import host_of, refusing, require_privilege
from quorate.api.operations.nodes.guest.config_rights import refused_in_rollback, require_differences
from quorate.api.operations.nodes.guest.network_rights import require_networks
from quorate.api.operations.nodes.storage.access import authorize
from quorate.base.dataclass import dataclass
from quorate.guests.core.config.comparison import Refusal, settings_only
from quorate.guests.core.config.nic_vlans import as_sent
from quorate.guests.lxc.config.catalog import OPTIONS
from quorate.guests.lxc.config.compared_config import IMAGE_KEYS, RAW, changed_raw_keys
from quorate.guests.lxc.config.options import (
    MOUNT_POINTS,
    NICS,
    VOLUMES,
    Features,
    MountPoint,
    MountType,
    Nic,
    is_unprivileged,
    mount_points,
)
from quorate.schema import ApiError, Context
from quorate.schema.formats import split_list
from quorate.schema.permissions import ROOT
from quorate.storage.access import Access
from quorate.storage.names import StorageError, guest_of, parse_any_name, parse_volume_id

CONFIG_PRIVILEGES: Final = tuple(
    f"VM.Config.{name}" for name in ("Disk", "CPU", "Memory", "Network", "Options")
)

_ROOT_ONLY: Final = re.compile(r"dev\d+|hookscript|lock")
_PRIVILEGES: Final = {
    **dict.fromkeys(("cores", "cpulimit", "cpuunits"), "VM.Config.CPU"),
    **dict.fromkeys(("memory", "swap"), "VM.Config.Memory"),
    **dict.fromkeys(VOLUMES, "VM.Config.Disk"),
    **dict.fromkeys((*NICS, "hostname", "nameserver", "searchdomain"), "VM.Config.Network"),
}
"""The other options need VM.Config.Options."""


@dataclass(frozen=True, kw_only=True)
class OptionRights:
    """Authorizes the options of one container.

    ``pool``: of a new container; privileges on it count. ``storage``: for new volumes that name none.
    ``is_clone``: VM.Clone stands in for the privileges on the container itself.
    """

    ctx: Context
    vmid: int
    unprivileged: bool
    pool: str | None = None
    storage: str | None = None
    is_clone: bool = False

    def require(self, key: str, old: str | None, new: str | None) -> None:
        """Authorize changing an option from ``old`` to ``new``; None: it is not set.

        Repeating a value grants nothing new, so it needs only the option's own privilege: clients send the
        whole config with every update.
        """
        if self.ctx.user == ROOT:
            return
        try:
            self._require(key, old or None, new or None)
        except (StorageError, ValueError) as err:
            raise ApiError(403, f"only {ROOT} can change '{key}', whose value is not valid: {err}") from err

    def _require(self, key: str, old: str | None, new: str | None) -> None:
        if key == "features":
            return self._require_features(Features.parse(old), Features.parse(new))
        if key == "unprivileged":
            return None  # `require_new` decides it, and it never changes
        if key == RAW:
            raise _root_only(f"set or remove {', '.join(changed_raw_keys(old, new))}")
        if key in IMAGE_KEYS:
            if not self.unprivileged:
                require_privileged(self.ctx)
        elif (key not in OPTIONS or _ROOT_ONLY.fullmatch(key)) and old != new:
            raise _root_only(f"set '{key}'")
        self._require_own(_PRIVILEGES.get(key, "VM.Config.Options"))
        if old == new or (old is not None and as_sent(key, old) == new):
            return None
        if key in VOLUMES:
            self._require_mount(*(MountPoint.parse(key, text) if text else None for text in (old, new)))
        elif key in NICS:
            for text in filter(None, (old, new)):
                require_networks(self.ctx, Nic.parse(key, text).options)
        elif key == "startup":
            require_privilege(self.ctx, "/", "Sys.Modify")
        elif key == "tags":
            require_tags(self.ctx, _tags(old) ^ _tags(new))
        elif key == "template" and "1" in (old, new):
            self._require_own("VM.Allocate")
        return None

    def _require_features(self, old: Features, new: Features) -> None:
        if old == new:
            return
        if not self.unprivileged:
            raise _root_only("change the features of a privileged container")
        if replace(old, nesting=new.nesting) != new:
            raise _root_only("change features other than nesting")
        self._require_own("VM.Allocate")

    def _require_mount(self, old: MountPoint | None, new: MountPoint | None) -> None:
        if old is not None and new is not None and old.with_options(size=None) == new.with_options(size=None):
            return
        for mount in filter(None, (old, new)):
            if mount.type is not MountType.VOLUME:
                raise _root_only(f"set or change the {mount.type.value} mount point '{mount.key}'")
        if new is None:
            return
        is_same_volume = old is not None and old.volume == new.volume
        if new.idmap != (old.idmap if old is not None and is_same_volume else None):
            raise _root_only(f"set 'idmap' of '{new.key}'")
        if new.new is not None:
            # Without any storage, allocation fails with a message that says how to name one.
            if storage := new.new[0] or self.storage:
                authorize(self.ctx, storage, Access.ALLOCATE)
        elif not (is_same_volume and guest_of(new.volume) == self.vmid):
            self._require_volume(new.volume)

    def _require_volume(self, volid: str) -> None:
        """The node's kernel parses what is mounted: a VM's disk or an ISO image can hold any bytes."""
        authorize(self.ctx, volid, Access.WRITE)
        name = parse_any_name(parse_volume_id(volid).name)
        with refusing():
            owner = host_of(self.ctx).cfs.guests_fresh().get(name.owner or 0)
        if name.content != "images" or (owner is not None and owner.kind != "lxc"):
            raise _root_only(f"mount '{volid}', which is not a container's volume")

    def _require_own(self, privilege: str) -> None:
        if not self.is_clone and not (self.pool and Caller.of(self.ctx).may(f"/pool/{self.pool}", privilege)):
            require_privilege(self.ctx, f"/vms/{self.vmid}", privilege)


def require_new(
    ctx: Context, vmid: str, values: Mapping[str, str], *, storage: str | None = None, pool: str | None = None
) -> None:
    """Authorize a new container with these options. Without ``unprivileged`` in them it is privileged."""
    unprivileged = is_unprivileged(values)
    if not unprivileged:
        require_privileged(ctx)
    rights = OptionRights(ctx=ctx, vmid=int(vmid), unprivileged=unprivileged, pool=pool, storage=storage)
    require_differences(rights.require, {}, values)


def require_clone(ctx: Context, vmid: int, conf: Mapping[str, str], storage: str | None) -> None:
    """Authorize cloning the `compared_values` ``conf``, onto ``storage`` (None: beside the old volumes).

    VM.Clone covers the container's own volumes and options, but not host resources or other guests' volumes.
    Also raises ValueError.
    """
    if ctx.user == ROOT:
        return
    if not is_unprivileged(conf):
        require_privileged(ctx)
    values = settings_only(conf)
    for point in mount_points(conf):
        if point.volid is not None:
            values[point.key] = point.with_options(f"{storage or point.volid.partition(':')[0]}:0").to_text()
            if guest_of(point.volid) != vmid:
                authorize(ctx, point.volid, Access.WRITE)
    inherited: dict[str, str] = {key: values[key] for key in ("startup", "tags") if key in values}
    rights = OptionRights(ctx=ctx, vmid=vmid, unprivileged=is_unprivileged(conf), is_clone=True)
    require_differences(rights.require, inherited, values)


def review_rollback(
    ctx: Context, vmid: int, old: Mapping[str, str], stored: Mapping[str, str]
) -> list[Refusal]:
    """Return the options that keep their present value in a rollback. Also raises ValueError."""

    def is_own(key: str, value: str) -> bool:
        if key not in MOUNT_POINTS:
            return False
        volid = MountPoint.parse(key, value).volid
        return volid is not None and guest_of(volid) == vmid

    if ctx.user == ROOT:
        return []
    if is_unprivileged(old) and not is_unprivileged(stored):
        raise _root_only("roll back to a snapshot in which the container is privileged")
    rights = OptionRights(ctx=ctx, vmid=vmid, unprivileged=is_unprivileged(old))
    return refused_in_rollback(rights.require, old, stored, is_own=is_own, reattached=_reattached)


def require_privileged(ctx: Context) -> None:
    """Authorize creating, cloning or restoring a container whose root is the node's root."""
    if ctx.user != ROOT and not Caller.of(ctx).may("/", "Sys.Modify"):
        raise ApiError(403, "Permission check failed (/, Sys.Modify) for a privileged container")


def _reattached(key: str, old: str | None, stored: str) -> str:
    saved = MountPoint.parse(key, stored)
    present = saved.with_options(idmap=None) if old is None else MountPoint.parse(key, old)
    point = present.with_options(saved.volume, size=saved.options.get("size"))
    return stored if point == saved else point.to_text()


def _root_only(action: str) -> ApiError:
    return ApiError(403, f"Permission check failed (only {ROOT} can {action})")


def _tags(value: str | None) -> set[str]:
    return {tag.lower() for tag in split_list(value or "")}
