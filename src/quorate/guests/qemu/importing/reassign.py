"""Gives a disk to another VM of the same node by renaming its volume. Raises GuestError.

Two configs and a storage cannot change at once. So before the rename, the source lists the old name and the
target the new name, both as unused disks. The rename is atomic: after a crash at any moment the data is an
unused disk of exactly one VM, and the other VM has at most an entry for a volume that does not exist.
"""

from __future__ import annotations

from contextlib import ExitStack
from dataclasses import dataclass

from quorate.cfs.client import CfsError
from quorate.config.guest import GuestFile
from quorate.guests.local import user_of_disk
from quorate.guests.power import GuestError
from quorate.guests.qemu import firmware, tpm
from quorate.guests.qemu.boot_order import explicit_order
from quorate.guests.qemu.changes import SECTION, coming
from quorate.guests.qemu.configuration import write_config
from quorate.guests.qemu.drives import UNUSED, Drive, free_unused, image_id, is_own_disk, volumes
from quorate.guests.qemu.options import OPTIONS
from quorate.guests.qemu.reconfigure import Change, change, opened
from quorate.guests.qemu.runtime import running_pid
from quorate.guests.qemu.snapshots import failing
from quorate.guests.startup import is_true
from quorate.guests.watcher import watched
from quorate.node.host import Host
from quorate.schema import PropertyString
from quorate.storage.names import VolumeMissingError
from quorate.storage.storages import Storages


@dataclass(frozen=True, slots=True, kw_only=True)
class Slot:
    """A drive or unused disk of a VM. ``digest``: of its config, if that must not have changed."""

    vmid: int
    key: str
    digest: str | None = None


def reassign_disk(host: Host, source: Slot, target: Slot, *, skiplock: bool = False) -> None:
    """Move a disk from ``source`` to the free slot ``target``. The target VM may be running."""
    if source.vmid == target.vmid:
        raise GuestError("the target VM must differ from the source VM")
    with ExitStack() as locks:
        files = {
            slot: locks.enter_context(opened(host, slot.vmid, slot.digest, skiplock=skiplock))
            for slot in sorted((source, target), key=lambda slot: slot.vmid)
        }
        with failing():
            drive = _detachable_drive(host, source, files[source])
            _check_target(source, target, files[target])
            Storages(host).info(drive.file)
            new = Storages(host).reassigned_id(drive.file, target.vmid)
        texts = files[source].to_text(), files[target].to_text()
        transfer = _Transfer(host, source, target, drive.file, new, *texts)
        host.out.line(f"moving disk '{source.key}' ({drive.to_text()}) to VM {target.vmid} as '{new}'")
        with watched(transfer.recover, handled=(), log=host.out.line), failing():
            transfer.run()
    _attach(host, target, drive.with_options(new), skiplock=skiplock)


def _detachable_drive(host: Host, source: Slot, file: GuestFile) -> Drive:
    vmid, key, conf = source.vmid, source.key, file.current.values
    if key not in conf:
        raise GuestError(f"disk '{key}' does not exist")
    drive = Drive.parse(conf[key])
    what = f"cannot move '{key}' to another VM"
    if drive.volume is None or drive.is_cdrom or drive.is_cloud_init:
        raise GuestError(f"{what}: it is not a disk on a storage")
    if not is_own_disk(vmid, drive.volume):
        raise GuestError(f"{what}: '{drive.volume}' does not belong to VM {vmid}")
    if drive.volume_name is not None and drive.volume_name.is_base:
        raise GuestError(f"{what}: it is a template's base image; copy it with 'import-from'")
    if is_true(conf.get("protection")):
        raise GuestError(f"{what} - protection mode enabled")
    if key not in UNUSED and (running_pid(host.settings, vmid) is not None or "vmstate" in conf):
        raise GuestError(f"{what} while VM {vmid} is running: detach the disk or shut the VM down first")
    if SECTION in file and key in file[SECTION].values:
        raise GuestError(f"{what}: it has a pending change; revert that first")
    for name, section in (("", file.current), *((name, file[name]) for name in file)):
        for other, volume in volumes(section.values):
            if image_id(volume) == image_id(drive.volume) and (name, other) != ("", key):
                user = f"'{other}'" if name in ("", SECTION) else f"snapshot '{name}'"
                raise GuestError(f"{what}: {user} also uses its volume")
    try:
        guest = user_of_disk(host.cfs, drive.volume, _scope(host, drive.volume), ignore=vmid)
    except CfsError as err:
        raise GuestError(str(err)) from err
    if guest is not None:
        raise GuestError(f"{what}: guest {guest[0]} also uses its volume, as '{guest[2]}'")
    return drive


def _scope(host: Host, volid: str) -> str | None:
    """Return the only node whose guests can use the volume; None if it is shared."""
    return None if Storages(host).storage(volid.partition(":")[0]).shared else host.node


def _check_target(source: Slot, target: Slot, file: GuestFile) -> None:
    _check_free(target, file)
    if is_true(file.current.values.get("template")):
        raise GuestError(f"cannot move a disk to VM {target.vmid}: it is a template")
    keys = {source.key, target.key}
    if len(keys) > 1 and keys & {firmware.KEY, tpm.KEY} and keys.isdisjoint(UNUSED):
        raise GuestError(f"cannot use '{source.key}' as '{target.key}': they are different kinds of disk")


def _check_free(target: Slot, file: GuestFile) -> None:
    if target.key in file.current.values or target.key in coming(file):
        raise GuestError(f"target disk key '{target.key}' is already in use for VM {target.vmid}")


@dataclass(frozen=True)
class _Transfer:
    """The rename, under the locks of both VMs. The texts are their configs before it."""

    host: Host
    source: Slot
    target: Slot
    old: str
    new: str
    source_text: str
    target_text: str

    def run(self) -> None:
        target = GuestFile(self.target_text, self.target.vmid)
        conf = target.current.values
        conf[self.target.key if self.target.key in UNUSED else free_unused(conf)] = self.new
        source = self._source_without_disk()
        source.current.values[free_unused(source.current.values)] = self.old
        write_config(self.host, self.target.vmid, target)
        write_config(self.host, self.source.vmid, source)
        Storages(self.host).rename(self.old, self.new)
        write_config(self.host, self.source.vmid, self._source_without_disk())

    def recover(self) -> None:
        """Roll back or finish, depending on the name that the volume has. If that is unknown, do neither."""
        try:
            with failing():
                if self._exists(self.old):
                    write_config(self.host, self.source.vmid, GuestFile(self.source_text, self.source.vmid))
                    write_config(self.host, self.target.vmid, GuestFile(self.target_text, self.target.vmid))
                    return
                Storages(self.host).info(self.new)
                write_config(self.host, self.source.vmid, self._source_without_disk())
            self.host.out.warning(f"'{self.new}' is now an unused disk of VM {self.target.vmid}: attach it")
        except GuestError as err:
            self.host.out.warning(
                f"the disk is either '{self.old}' of VM {self.source.vmid} or '{self.new}' of VM"
                f" {self.target.vmid}, and may be listed as unused in both; attach the one that exists: {err}"
            )

    def _exists(self, volid: str) -> bool:
        try:
            Storages(self.host).info(volid)
        except VolumeMissingError:
            return False
        return True

    def _source_without_disk(self) -> GuestFile:
        file = GuestFile(self.source_text, self.source.vmid)
        del file.current.values[self.source.key]
        for conf in (file.current.values, *([file[SECTION].values] if SECTION in file else [])):
            if self.source.key in (order := explicit_order(conf) or []):
                conf["boot"] = f"order={';'.join(key for key in order if key != self.source.key)}"
        return file


def _attach(host: Host, target: Slot, drive: Drive, *, skiplock: bool) -> None:
    """Turn the target's new unused disk into its drive, by hot-plug if the VM runs."""
    if target.key in UNUSED:
        return
    declared = OPTIONS[target.key]
    assert isinstance(declared, PropertyString)
    kept = {name: value for name, value in drive.options.items() if name in declared.keys}
    if dropped := sorted(drive.options.keys() - kept.keys()):
        host.out.line(f"'{target.key}' does not support {', '.join(dropped)}: dropped")

    def check(file: GuestFile) -> None:
        _check_free(target, file)
        if drive.file not in dict(volumes(file.current.values)).values():
            raise GuestError("another task has removed it")

    wanted = Change(values={target.key: Drive(drive.file, kept).to_text()}, skiplock=skiplock)
    try:
        change(host, target.vmid, wanted, authorize=check)
    except GuestError as err:
        raise GuestError(
            f"'{drive.file}' now belongs to VM {target.vmid}, but is not attached as '{target.key}': {err}"
        ) from err
