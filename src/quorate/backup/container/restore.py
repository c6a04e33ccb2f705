"""Restores a container from a tar archive or a repository into new volumes."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from contextlib import ExitStack, suppress
from dataclasses import field
from decimal import Decimal
from typing import Final, Protocol

from quorate.backup.interface import SavedContainer as SavedContainer
from quorate.backup.restoring import (
    REPLICATION_TIMEOUT,
    Isolation,
    advising_on_space,
    forget_replicas,
    replacing_firewall,
)
from quorate.backup.source import BackupError
from quorate.backup.stores import AnyBackup, as_backup
from quorate.base.dataclass import dataclass
from quorate.config.guest import GuestFile, is_true
from quorate.config.keyvalue import KeyValues
from quorate.config.lines import decode
from quorate.guests.core.bandwidth import Limit, copy_speed
from quorate.guests.core.config.comparison import Refusal as Refusal, settings_only
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.errors import GuestError
from quorate.guests.core.replicas.lock import guest_lock
from quorate.guests.core.replicas.volume_changes import warn_if_not_replicable
from quorate.guests.core.volumes.foreign_snapshots import refuse_foreign_snapshots
from quorate.guests.lxc import create
from quorate.guests.lxc.clone import make_template
from quorate.guests.lxc.config import options
from quorate.guests.lxc.config.compared_config import (
    IMAGE_KEYS,
    compared_values,
    effective_values,
    set_compared,
)
from quorate.guests.lxc.config.options import MOUNT_POINTS, NICS, ROOTFS, UNUSED, MountPoint, MountType, Nic
from quorate.guests.lxc.disks import volumes
from quorate.node.host import Host
from quorate.storage.names import StorageError

MAX_OPTIONS: Final = 2000
"""Limit for a stored config; twice as many as there are keys for mount points, NICs and devices."""


@dataclass(frozen=True, kw_only=True)
class RestoreOptions:
    storage: str = create.DEFAULT_STORAGE
    overwrite: bool = False
    unique: bool = False
    """Generate new MAC addresses."""
    ignore_errors: bool = False
    limit: Limit = field(default_factory=Limit)
    overrides: Mapping[str, str] = field(default_factory=dict)
    """Options that replace the stored ones. With ``rootfs``, only these mount points exist."""
    isolate: Isolation | None = None
    keep_firewall: bool = False


class Authority(Protocol):
    """The caller's permissions. Whoever can place an archive decides what is in it."""

    @property
    def is_root(self) -> bool: ...

    def check_config(
        self, values: Mapping[str, str], old: Mapping[str, str], given: Collection[str]
    ) -> list[Refusal]:
        """Return the options that the caller may not change from ``old``.

        Raises BackupError instead for stored mount points, the privilege level, and the keys ``given``.
        """

    def may_set_firewall(self) -> bool: ...


def restore_container(
    host: Host, vmid: int, archive: AnyBackup | None, request: RestoreOptions, authority: Authority
) -> None:
    """Restore an archive (None: standard input) as container ``vmid`` of this node.

    Raises BackupError, GuestError, StorageError or CfsError; an existing container is unchanged then.
    """
    config = ConfigStore(host, vmid, "lxc")
    host.out.line(f"recovering backed-up configuration from '{archive or 'standard input'}'")
    with (
        guest_lock(host, vmid, REPLICATION_TIMEOUT),
        advising_on_space(is_replacing=request.overwrite),
        as_backup(archive).open_container(host) as backup,
    ):
        replaced = create.check_replaceable(config) if request.overwrite else GuestFile("")
        old = replaced.current
        stored = GuestFile(decode(backup.config, errors="surrogateescape"), vmid).current
        try:
            file = plan_config(host, vmid, stored, old, request, is_root=authority.is_root)
            kept_mounts = _authorize(host, file.current, replaced, request, authority)
            points = list(options.mount_points(file.current.values))
            saved = {point.key for point in options.mount_points(stored.values) if point.backup}
        except ValueError as err:
            raise BackupError(f"the archive's configuration is invalid: {err}") from err
        is_template = is_true(file.current.values.pop("template", None))
        storages = [point.new[0] or request.storage for point in points if point.new is not None]
        bwlimit = copy_speed(host, "restore", *storages, limit=request.limit) // 1024
        rules = (
            None
            if request.isolate or request.keep_firewall
            else _allowed_rules(host, backup.firewall, authority)
        )
        freed = set() if request.ignore_errors else _volumes_at(old.values, saved)
        with (
            ExitStack() as until_written,
            create.building(
                host, vmid, file, storage=request.storage, overwrite=request.overwrite, freed=freed
            ) as draft,
        ):
            host.out.line(f"restoring '{backup.name}' now..")
            backup.unpack(draft.destination, bwlimit, ignore_errors=request.ignore_errors)
            draft.set_up_restored()
            _reattach(file.current, kept_mounts)
            forget_replicas(host, vmid)
            until_written.enter_context(replacing_firewall(host.cfs, vmid, rules))
    if not request.ignore_errors:
        _free_replaced(config, freed, [*replaced])
    elif request.overwrite and not request.isolate:
        host.out.line("kept the old volumes as unused ones, since files may have been skipped")
    warn_if_not_replicable(host, vmid)
    if is_template:
        make_template(host, vmid)


def plan_config(
    host: Host, vmid: int, stored: KeyValues, old: KeyValues, request: RestoreOptions, *, is_root: bool
) -> GuestFile:
    """Build the new config key by key, so that it has nothing that was not checked. Raises ValueError."""
    values = settings_only(options.section_values(stored))
    if len(values) + len(options.raw_entries(stored)) > MAX_OPTIONS:
        raise ValueError(f"it has more than {MAX_OPTIONS} options")
    raw = options.raw_entries(stored)
    if request.isolate is not None:
        values = dict(request.isolate(values))
        raw = [(key, text) for key, text in raw if key in IMAGE_KEYS and IMAGE_KEYS[key].fullmatch(text)]
    for key in [key for key in values if key in MOUNT_POINTS]:
        point = MountPoint.parse(key, values.pop(key))
        if ROOTFS in request.overrides:
            continue
        if point.type is MountType.VOLUME:
            size = create.DEFAULT_SIZE if point.size is None else Decimal(point.size) / (1 << 30)
            values[key] = point.with_options(f"{request.storage}:{Decimal(size):f}", size=None).to_text()
        elif key == ROOTFS:
            raise BackupError(
                f"the container ran from the node's '{point.volume}': choose a volume with 'rootfs'"
            )
        elif is_root or old.values.get(key) == stored.values[key]:
            values[key] = stored.values[key]
        else:
            host.out.warning(f"{key} is not restored: only root@pam can add a {point.type.value} mount")
    if request.unique:
        for key in filter(values.__contains__, NICS):
            values[key] = Nic.parse(key, values[key]).with_options(hwaddr=None).to_text()
    values |= request.overrides
    if ROOTFS not in values:
        raise BackupError("the archive's configuration has no 'rootfs': give one, such as --rootfs local:4")
    file = GuestFile("", vmid)
    for key, value in sorted(values.items()):
        options.set_value(file.current, key, value)
    for key, value in raw:
        options.add_raw_entry(file.current, key, value)
    return GuestFile(file.to_text(), vmid)  # exactly what a start would read


def _authorize(
    host: Host, section: KeyValues, replaced: GuestFile, request: RestoreOptions, authority: Authority
) -> list[MountPoint]:
    """Reset the options that the caller may not change. Raises ValueError.

    Returns the present mount points that must stay. They are not set yet: nothing may be unpacked into them.
    """
    mounts = []
    for refusal in authority.check_config(
        compared_values(section), effective_values(replaced), request.overrides
    ):
        host.out.warning(refusal.warning)
        if refusal.key in MOUNT_POINTS and refusal.fallback is not None:
            mounts.append(MountPoint.parse(refusal.key, refusal.fallback))
        else:
            set_compared(section, refusal.key, refusal.fallback)
    return mounts


def _reattach(section: KeyValues, mounts: Collection[MountPoint]) -> None:
    for point in mounts:
        section.values[point.key] = point.to_text()
        for key in [key for key, value in section.values.items() if key in UNUSED and value == point.volume]:
            del section.values[key]


def _allowed_rules(host: Host, rules: bytes, authority: Authority) -> bytes | None:
    if not rules.strip():
        return None
    if not authority.may_set_firewall():
        host.out.warning("the firewall rules are not restored: that needs VM.Allocate")
        return None
    return rules


def _volumes_at(values: Mapping[str, str], keys: Collection[str]) -> set[str]:
    volids = set()
    for key in filter(values.__contains__, keys):
        with suppress(ValueError):
            volids.add(MountPoint.parse(ROOTFS, values[key]).volume)
    return volids


def _free_replaced(config: ConfigStore, volids: set[str], snapshots: Collection[str]) -> None:
    """Free the old volumes whose content the archive has replaced. All others stay as ``unusedN``.

    ``snapshots``: the names of the replaced container's.
    """
    if not volids:
        return
    with config.opened() as file:
        values = file.current.values
        for key in [key for key in values if key in UNUSED]:
            if values[key] not in volids:
                config.host.out.line(f"kept the old volume '{values[key]}' as {key}")
                continue
            try:
                refuse_foreign_snapshots(config.host, values[key], snapshots)
                volumes.free_volume(config.host, values[key])
            except (GuestError, StorageError) as err:
                config.host.out.warning(f"the old volume stays as {key}: {err}")
                continue
            del values[key]
            config.write(file)
