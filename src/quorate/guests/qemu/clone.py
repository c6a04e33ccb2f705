"""Templates, and copies of VMs: full ones, and linked ones, which share the template's disks (guests 4.2).

Everything raises GuestError; then nothing is left over.
"""

from __future__ import annotations

import contextlib
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Final

from quorate.config.guest import GuestFile, path_of
from quorate.guests.bandwidth import copy_speed
from quorate.guests.power import GuestError
from quorate.guests.qemu import cloud_drive, firmware, tpm
from quorate.guests.qemu.block_jobs import (
    BlockJobError,
    BlockJobs,
    device_of,
    disconnect_targets,
    inserted_image,
    is_executing,
    undo_pause,
)
from quorate.guests.qemu.configuration import check_lock, config_lock, read_config, write_config
from quorate.guests.qemu.control import free_volumes, with_pending
from quorate.guests.qemu.creation import identity, new_mac, take_number
from quorate.guests.qemu.drives import DRIVES, UNUSED, Drive, Nic, drive_of, drives, nics
from quorate.guests.qemu.kept_monitor import KeptMonitor
from quorate.guests.qemu.mirror_target import served_target
from quorate.guests.qemu.monitor import MonitorError
from quorate.guests.qemu.reconfigure import opened
from quorate.guests.qemu.run_state import reactivate_disks
from quorate.guests.qemu.runtime import running_pid
from quorate.guests.qemu.saved_state import KEYS as STATE
from quorate.guests.qemu.snapshots import disks_of, failing, frozen
from quorate.guests.shown_config import snapshots
from quorate.guests.sizes import size_text
from quorate.guests.startup import is_true
from quorate.guests.watcher import watched
from quorate.node.host import Host
from quorate.storage.names import parse_any_name, parse_volume_id
from quorate.storage.storages import Storages

_NOT_COPIED: Final = (*UNUSED, "lock", "parent", "snapstate", "snaptime", "template", *STATE)


@dataclass(frozen=True, kw_only=True)
class Copy:
    """``full`` None: only if there is no template to share disks with. ``storage``, ``format``: of the new
    disks, else as the old ones; ``snapshot``: copy the VM as it was; ``node``: which gets the new VM."""

    name: str | None = None
    description: str | None = None
    full: bool | None = None
    storage: str | None = None
    format: str | None = None
    snapshot: str | None = None
    node: str | None = None


def make_template(host: Host, vmid: int, disk: str | None = None) -> None:
    """A VM that never runs again, for copies. ``disk``: only prepare this one."""
    with opened(host, vmid, None, skiplock=False) as file:
        if snapshots(file):
            raise GuestError("unable to create template, because VM contains snapshots")
        if running_pid(host.settings, vmid) is not None:
            raise GuestError(f"unable to create template, because VM {vmid} is running")
        if is_true(file.current.values.get("template")):
            raise GuestError("you can't convert a template to a template")
        with_pending(host, vmid, file)  # they name the disks as they are called now
        disks = disks_of(file.current.values)
        if disk is not None and disk not in disks:
            raise GuestError(f"disk '{disk}' does not exist")
        for key, volume in disks.items():
            if disk not in (None, key):
                continue
            with failing():
                if disk is None and parse_any_name(parse_volume_id(volume).name).is_base:
                    continue  # an earlier call broke off behind it, or was for this one
                base = Storages(host).make_base(volume)
            file.current.values[key] = Drive.parse(file.current.values[key]).with_options(base).to_text()
            write_config(host, vmid, file)  # each by itself: an error at the next one loses none
        if disk is None:
            file.current.values["template"] = "1"
            write_config(host, vmid, file)


def clone(host: Host, vmid: int, new: int, wanted: Copy) -> None:
    """Make VM ``new`` like VM ``vmid``."""
    with _source(host, vmid, wanted.snapshot) as conf:
        with failing():
            _refuse_paths(conf)
        linked = is_true(conf.get("template")) and not wanted.full
        if wanted.full is False and not linked:
            raise GuestError("linked clones can only be made of templates: use 'full'")
        if linked and (wanted.storage or wanted.format):
            raise GuestError(
                "a linked clone is where its template is: use 'full' for another storage or format"
            )
        if wanted.snapshot is not None and running_pid(host.settings, vmid) is not None:
            raise GuestError(f"VM {vmid} is running: snapshots can be cloned when it is stopped")
        with config_lock(host, new):
            take_number(host, new, "clone")
            made: list[str] = []
            try:
                if linked:
                    values = _linked(host, new, conf, made)
                else:
                    values = _copied(host, vmid, new, conf, wanted, made)
                values |= _cloud_drives(host, new, conf, wanted, made)
                file = _file(host, conf, values, wanted)
                write_config(host, new, file)
                if wanted.node not in (None, host.node):
                    _hand_over(host, new, values, str(wanted.node))
            except BaseException:
                free_volumes(host, made)
                host.cfs.remove(path_of(host.node, "qemu", new))
                raise


@contextlib.contextmanager
def _source(host: Host, vmid: int, snapshot: str | None) -> Iterator[Mapping[str, str]]:
    """The configuration that is copied. Unless it is a template's, which cannot change, the VM waits."""
    with contextlib.ExitStack() as stack:
        stack.enter_context(config_lock(host, vmid))
        file = read_config(host, vmid)
        check_lock(file)
        if snapshot is not None and snapshot not in snapshots(file):
            raise GuestError(f"snapshot '{snapshot}' does not exist")
        if is_true(file.current.values.get("template")):
            stack.close()
        yield dict((file.current if snapshot is None else file[snapshot]).values)


def _linked(host: Host, new: int, conf: Mapping[str, str], made: list[str]) -> dict[str, str]:
    """New disks that share the template's, as the configuration names them. What is made is added to
    ``made``."""
    found = {}
    for key, volume in disks_of(conf).items():
        if key == tpm.KEY:
            found[key] = _copied_tpm(host, new, conf, volume.partition(":")[0], made)
            continue
        host.out.line(f"create linked clone of drive {key} ({volume})")
        with failing():
            made.append(Storages(host).clone(volume, new))
        found[key] = Drive.parse(conf[key]).with_options(made[-1], format=None).to_text()
    return found


def _cloud_drives(
    host: Host, new: int, conf: Mapping[str, str], wanted: Copy, made: list[str]
) -> dict[str, str]:
    """Drives of its own for the new VM's cloud-init data: it is another machine."""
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
    host: Host, vmid: int, new: int, conf: Mapping[str, str], wanted: Copy, made: list[str]
) -> dict[str, str]:
    """As `_linked`, with all that the disks have."""
    storages, found, copies = Storages(host), {}, {}
    for key, volume in disks_of(conf).items():
        host.out.line(f"create full clone of drive {key} ({volume})")
        drive, place = Drive.parse(conf[key]), wanted.storage or volume.partition(":")[0]
        if key == tpm.KEY:
            found[key] = _copied_tpm(host, new, conf, place, made)
            continue
        with failing():
            size = storages.info(volume).size
            copies[key] = storages.allocate(place, new, size, format=wanted.format or drive.format, thin=True)
        made.append(copies[key])
        found[key] = drive.with_options(copies[key], format=None, size=size_text(size)).to_text()
    with failing():
        live = {key: copies[key] for key in _in_use(host, vmid, copies)}
        if live:
            _copy_running(host, vmid, conf, live)
        for key, copy in copies.items():
            if key not in live:
                volume = disks_of(conf)[key]
                speed = copy_speed(host, "clone", volume, copy)
                storages.copy(volume, copy, snapshot=wanted.snapshot, target_is_zero=True, speed=speed)
    return found


def _copied_tpm(host: Host, new: int, conf: Mapping[str, str], place: str, made: list[str]) -> str:
    """A state of its own for the TPM. Its program writes to a plain file, and QEMU does not know that."""
    drive, storages = Drive.parse(conf[tpm.KEY]), Storages(host)
    host.out.line(f"create full clone of drive {tpm.KEY} ({drive.file})")
    with failing():
        made.append(storages.allocate(place, new, storages.info(drive.file).size, format="raw"))
        storages.copy(drive.file, made[-1])
    return drive.with_options(made[-1]).to_text()


def _copy_running(host: Host, vmid: int, conf: Mapping[str, str], copies: Mapping[str, str]) -> None:
    """Copy the disks of a running VM as they are at one point in time. ``copies``: new volumes, by key.

    A backup job would be simpler, but passes errors of the copy's storage on to the guest's writes.
    """
    was_executing = is_executing(host, vmid)

    def abort() -> None:
        with contextlib.closing(KeptMonitor(host, vmid)) as monitor:
            try:
                disconnect_targets(monitor)
                BlockJobs(monitor, host.clock, host.out.line, map(device_of, copies)).abort()
                if was_executing:
                    undo_pause(monitor)
            except (BlockJobError, MonitorError) as err:
                if running_pid(host.settings, vmid) is not None:
                    host.out.warning(str(err))

    with contextlib.ExitStack() as stack:
        stack.enter_context(watched(abort, handled=(), log=host.out.line))  # after any error, or a kill
        targets = {key: stack.enter_context(served_target(host, copy)) for key, copy in copies.items()}
        monitor = stack.enter_context(contextlib.closing(KeptMonitor(host, vmid)))
        reactivate_disks(monitor, host.settings, vmid)
        jobs = BlockJobs(monitor, host.clock, host.out.line)
        for key, target in targets.items():
            speed = copy_speed(host, "clone", disks_of(conf)[key], copies[key])
            jobs.mirror(key, target, speed=speed, hold=key != firmware.KEY)
            jobs.wait_ready()
        monitor.close()
        with frozen(host, vmid, conf), contextlib.closing(monitor), contextlib.ExitStack() as undo:
            undo.callback(jobs.cancel)  # a guest whose I/O is held cannot thaw its file systems
            undo.callback(disconnect_targets, monitor)
            jobs.finish()
            jobs.release()
            undo.pop_all()
    for copy in copies.values():
        Storages(host).flush(copy)


def _in_use(host: Host, vmid: int, keys: Iterable[str]) -> list[str]:
    """Return the keys of the disks that the VM's QEMU has open."""
    if running_pid(host.settings, vmid) is None:
        return []
    with contextlib.closing(KeptMonitor(host, vmid)) as monitor:
        return [key for key in keys if inserted_image(monitor, key) is not None]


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


def _file(host: Host, conf: Mapping[str, str], disks: Mapping[str, str], wanted: Copy) -> GuestFile:
    file = GuestFile("")
    values = {key: value for key, value in conf.items() if key not in _NOT_COPIED} | dict(disks)
    for number, nic in nics(conf):
        values[f"net{number}"] = Nic(nic.model, new_mac(host), nic.options).to_text()
    fresh = identity(host)
    if "smbios1" in conf:  # other fields are the machine's, and stay
        fresh["smbios1"] = re.sub(r"uuid=[^,]*", fresh["smbios1"], conf["smbios1"])
    values |= fresh
    values["name"] = wanted.name or f"Copy-of-VM-{conf.get('name', 'without-name')}"
    for key, value in values.items():
        file.current.values[key] = value
    file.current.notes = wanted.description
    return file


def _hand_over(host: Host, vmid: int, disks: Mapping[str, str], node: str) -> None:
    """Give the new VM to another node, which sees the same disks."""
    storages = Storages(host)
    for key in disks:
        name = disks[key].partition(":")[0]
        with failing():
            if not storages.storage(name, node).shared:
                raise GuestError(f"can't clone VM to node '{node}' (VM uses local storage '{name}')")
    old, new = (host.cfs.root / path_of(each, "qemu", vmid) for each in (host.node, node))
    try:
        old.rename(new)
    except OSError as err:
        raise GuestError(f"failed to move the new VM to node '{node}': {err.strerror}") from err
