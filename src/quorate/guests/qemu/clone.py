"""Converts a VM to a template, and copies or links its disks for a clone (guests 4.2). Raises GuestError."""

from __future__ import annotations

import re
from collections.abc import Mapping
from contextlib import AbstractContextManager
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.config.guest import DRIVES, GuestFile, is_true
from quorate.config.keyvalue import KeyValues
from quorate.guests.core import templates
from quorate.guests.core.bandwidth import copy_speed
from quorate.guests.core.cloning import CloneRequest
from quorate.guests.core.config.cluster_defaults import new_mac
from quorate.guests.core.config.nic_addresses import vlan_test
from quorate.guests.core.config.nic_vlans import confine_new_nics
from quorate.guests.core.config.sizes import size_text
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.errors import GuestError
from quorate.guests.qemu.cloudinit import cloud_drive
from quorate.guests.qemu.config.drives import UNUSED, Drive, Nic, drive_of, drives, nics
from quorate.guests.qemu.config.reconfigure import opened
from quorate.guests.qemu.creation import copy_format, identity
from quorate.guests.qemu.disk_view.leftovers import without_views
from quorate.guests.qemu.disks import firmware, tpm
from quorate.guests.qemu.disks.live_copy import copy_running, open_disks
from quorate.guests.qemu.disks.tpm_export import allocate_clusters
from quorate.guests.qemu.disks.volumes import activated_template
from quorate.guests.qemu.run.runtime import running_pid
from quorate.guests.qemu.run.termination import with_pending
from quorate.guests.qemu.state.saved_state import KEYS as STATE
from quorate.guests.qemu.state.snapshots import disks_of, failing
from quorate.node.host import Host
from quorate.storage.driver import Feature
from quorate.storage.storages import Storages
from quorate.storage.transfer.copier import Copier

_NOT_COPIED: Final = (*UNUSED, "lock", "parent", "snapstate", "snaptime", "template", *STATE)


def make_template(host: Host, vmid: int, disk: str | None = None) -> None:
    """Convert a VM to a template, which is cloned and never runs. ``disk``: convert only this one."""
    with opened(host, vmid, None, skiplock=False) as file, without_views(host, vmid):
        check_convertible(host, vmid, file)
        with_pending(host, vmid, file)  # they name the disks as they are called now
        config, conf = ConfigStore(host, vmid, "qemu"), file.current.values
        disks = {key: volume for key, volume in disks_of(conf).items() if disk in (None, key)}
        if disk is not None and not disks:
            raise GuestError(f"disk '{disk}' does not exist")

        def with_volume(key: str, volid: str) -> str:
            return Drive.parse(conf[key]).with_options(volid).to_text()

        with failing():
            possible = templates.to_convert(config, disks)
            # A disk that was asked for by name is not skipped: its storage explains the refusal
            templates.convert(config, file, disks if disk else possible, with_volume, is_complete=not disk)
            for key, volume in disks.items():
                if key not in possible and not templates.is_base(volume):
                    host.out.line(f"{key}: '{volume}' cannot have linked clones, so clones get a full copy")


def check_convertible(host: Host, vmid: int, file: GuestFile) -> None:
    """Raise GuestError unless the VM can become a template."""
    templates.check_config(host, vmid, "VM", file)
    if running_pid(host.settings, vmid) is not None:
        raise GuestError(f"unable to create template, because VM {vmid} is running")


@dataclass(frozen=True, slots=True)
class VmCloner:
    """See `Cloner`."""

    config: ConfigStore
    request: CloneRequest
    lock = "clone"

    def hold_source(self) -> AbstractContextManager[GuestFile]:
        return self.config.opened()

    def plan(self, source: KeyValues) -> list[str]:
        with failing():
            _refuse_paths(source.values)
            linked, copied = self._split_disks(source.values)
            _check_readable(self.config.host, self.config.vmid, copied, self.request.snapshot)
            cloud = [drive.file for _, drive in drives(source.values) if drive.is_cloud_init]
        allocated = [self.request.storage or volid for volid in (*copied.values(), *cloud)]
        return [volid.partition(":")[0] for volid in (*allocated, *linked.values())]

    def build(self, source: KeyValues, new_vmid: int, created: list[str]) -> GuestFile:
        host, vmid, conf, request = self.config.host, self.config.vmid, dict(source.values), self.request
        with failing():
            linked, copied = self._split_disks(conf)
            values = _linked(host, new_vmid, conf, linked, request.snapshot, created)
            with activated_template(host, vmid, copied.values() if is_true(conf.get("template")) else ()):
                values |= _copied(host, vmid, new_vmid, conf, copied, request, created)
        values |= _cloud_drives(host, new_vmid, conf, request, created)
        return _file(host, conf, values, request)

    def _split_disks(self, conf: Mapping[str, str]) -> tuple[dict[str, str], dict[str, str]]:
        """Return the volumes to link and those to copy, by key."""
        linked = _disks_to_link(self.config.host, conf, self.request)
        return linked, {key: volume for key, volume in disks_of(conf).items() if key not in linked}


def _disks_to_link(host: Host, conf: Mapping[str, str], wanted: CloneRequest) -> dict[str, str]:
    """Return the disks that become linked clones, by key. The TPM state never does: swtpm needs it raw."""
    is_template = is_true(conf.get("template"))
    if wanted.full or (wanted.full is None and not is_template):
        return {}
    disks = {key: volume for key, volume in disks_of(conf).items() if key != tpm.KEY}
    linkable = {
        key: volume
        for key, volume in disks.items()
        if Feature.LINKED_CLONE in Storages(host).features(volume, wanted.snapshot)
    }
    if not is_template and (wanted.snapshot is None or linkable != disks):
        raise GuestError(
            "linked clones can only be made of templates, and of snapshots on some storages: use 'full'"
        )
    if wanted.full is False and (rest := [key for key in disks if key not in linkable]):
        raise GuestError(f"'{rest[0]}' ('{disks[rest[0]]}') cannot have linked clones: use 'full'")
    if (linkable or not disks) and (wanted.storage or wanted.format):
        raise GuestError("a linked clone is where its template is: use 'full' for another storage or format")
    return linkable


def _check_readable(host: Host, vmid: int, disks: Mapping[str, str], snapshot: str | None) -> None:
    """Refuse a snapshot that cannot be copied, before anything is allocated."""
    for key, volume in disks.items() if snapshot is not None else ():
        features = Storages(host).features(volume, snapshot)
        if Feature.COPY not in features:
            raise GuestError(
                f"'{key}' ('{volume}') cannot be copied from a snapshot, which its storage does not make"
                " readable: clone the current state, or roll back first"
            )
        if Feature.SNAPSHOT_BY_QEMU in features and running_pid(host.settings, vmid) is not None:
            raise GuestError(f"VM {vmid} is running: snapshots can be cloned when it is stopped")


def _linked(
    host: Host,
    new: int,
    conf: Mapping[str, str],
    disks: Mapping[str, str],
    snapshot: str | None,
    made: list[str],
) -> dict[str, str]:
    """Create linked clones of ``disks``, add them to ``made``, and return their config values by key."""
    values = {}
    for key, volume in disks.items():
        host.out.line(f"create linked clone of drive {key} ({volume})")
        with failing():
            made.append(Storages(host).clone(volume, new, snapshot))
        values[key] = Drive.parse(conf[key]).with_options(made[-1], format=None).to_text()
    return values


def _cloud_drives(
    host: Host, new: int, conf: Mapping[str, str], wanted: CloneRequest, made: list[str]
) -> dict[str, str]:
    """Create separate cloud-init drives for the clone, since it is a different machine."""
    found = {}
    for key, drive in drives(conf):
        if drive.is_cloud_init:
            place = wanted.storage or drive.file.partition(":")[0]
            with failing():
                own = cloud_drive.make(host, new, Drive(f"{place}:{cloud_drive.NEW}"))
            made.append(own.file)
            found[key] = own.to_text()
    return found


def _copied(
    host: Host,
    vmid: int,
    new: int,
    conf: Mapping[str, str],
    disks: Mapping[str, str],
    wanted: CloneRequest,
    made: list[str],
) -> dict[str, str]:
    """Like `_linked`, with full copies. Raises StorageError and MonitorError too."""
    storages, values, copies, limits = Storages(host), {}, {}, {}
    for key, volume in disks.items():
        host.out.line(f"create full clone of drive {key} ({volume})")
        drive, place = Drive.parse(conf[key]), wanted.storage or volume.partition(":")[0]
        size = (
            Copier(storages).source_info(volume, wanted.snapshot).size
            if wanted.snapshot
            else storages.info(volume).size
        )
        if key == firmware.KEY and drive.format == "raw" and size > firmware.variable_store_size(drive):
            size = limits[key] = firmware.variable_store_size(drive)  # the rest is the storage's padding
        form = copy_format(host, place, None if key == tpm.KEY else wanted.format, drive.format)
        made.append(storages.allocate(place, new, size, format=form, thin=True))
        copies[key], size = made[-1], storages.info(made[-1]).size
        values[key] = drive.with_options(copies[key], format=None, size=size_text(size)).to_text()
    if tpm.KEY in copies:
        allocate_clusters(host, vmid)
    live = {key: copies[key] for key in open_disks(host, vmid, copies)} if wanted.snapshot is None else {}
    if live:
        copy_running(host, vmid, conf, live, limit=wanted.limit)
    for key in (key for key in copies if key not in live):
        speed = copy_speed(host, "clone", disks[key], copies[key], limit=wanted.limit)
        Copier(storages).copy(
            disks[key],
            copies[key],
            snapshot=wanted.snapshot,
            target_is_zero=True,
            speed=speed,
            size=limits.get(key),
        )
    return values


def _refuse_paths(conf: Mapping[str, str]) -> None:
    """A disk given by its path cannot be copied, and two VMs must not write to the same one."""
    for key in (*DRIVES, firmware.KEY, tpm.KEY):
        if key in conf:
            drive = drive_of(key, conf[key])
            if drive.file.startswith("/") and not drive.is_cdrom:
                raise GuestError(
                    f"unable to clone local file/device '{drive.file}' ({key}): detach it first, or copy it"
                    " to a storage with 'qm disk import'"
                )


def _file(host: Host, conf: Mapping[str, str], disks: Mapping[str, str], wanted: CloneRequest) -> GuestFile:
    file = GuestFile("")
    values = {key: value for key, value in conf.items() if key not in _NOT_COPIED} | dict(disks)
    for number, nic in nics(confine_new_nics(conf, {}, vlan_test(host))):
        values[f"net{number}"] = Nic(nic.model, new_mac(host), nic.options).to_text()
    fresh = identity(host, conf)
    if "smbios1" in conf:  # other fields are the machine's, and stay
        fresh["smbios1"] = re.sub(r"uuid=[^,]*", fresh["smbios1"], conf["smbios1"])
    values |= fresh
    values["name"] = wanted.name or f"Copy-of-VM-{conf.get('name', 'without-name')}"
    for key, value in values.items():
        file.current.values[key] = value
    file.current.notes = wanted.description
    return file
