"""A VM in a cold migration."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.config.guest import GuestFile
from quorate.guests.core.guest import MigrationOptions
from quorate.guests.core.volumes.deletion import delete_volume
from quorate.guests.migration import disks
from quorate.guests.migration.cold.guest import LocalVolume
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.migration.routes import identity_blockers
from quorate.guests.migration.sockets import release_volumes
from quorate.guests.migration.vm.preconditions import Situation
from quorate.guests.qemu.config.drives import Drive
from quorate.guests.qemu.hardware import layout
from quorate.guests.qemu.hardware.machine_type import created_by_release
from quorate.guests.qemu.run import control
from quorate.guests.qemu.run.runtime import running_pid
from quorate.node.host import Host
from quorate.schema.properties import properties
from quorate.storage.storages import Storages

_OWN_DRIVE_OPTIONS: Final = {"ide": ("iothread", "ro"), "sata": ("iothread", "ro"), "virtio": ("ssd",)}
"""By bus, those that only quorate accepts."""


@dataclass(frozen=True, slots=True)
class ColdVm:
    """Implements `ColdGuest`."""

    host: Host
    vmid: int

    def is_running(self) -> bool:
        return running_pid(self.host.settings, self.vmid) is not None

    def check_restart(self, options: MigrationOptions) -> None:
        if not options.restart:
            raise MigrationError(
                f"node '{options.target}' runs Proxmox VE, whose QEMU cannot take over a running VM: use"
                f" 'qm migrate {self.vmid} {options.target} --restart',"
                " or 'ha-manager relocate' if HA manages it"
            )

    def volumes(self, file: GuestFile, options: MigrationOptions) -> tuple[list[LocalVolume], list[str]]:
        situation, node = replace(Situation.of(self.host, self.vmid), running=False), options.target
        plan = situation.plan(with_local_disks=True)
        refused = [*plan.refused]
        refused += disks.missing(situation.disks, situation.storages, self.host.node, node, options.mapping)
        shared = (disk.file for disk in situation.disks if disk.shared)
        refused += identity_blockers(Storages(self.host), shared)
        if not options.force:
            refused += [f"it uses a device of this node: {key}" for key in situation.resources]
            refused += situation.mapping_blockers(node)
        volumes = [
            LocalVolume(disk.file, disk.has_snapshots, disk.saved_memory or Drive(disk.file).is_cloud_init)
            for disk in plan.copied
        ]
        return volumes, refused

    def shared_volumes(self, file: GuestFile, options: MigrationOptions) -> list[str]:
        return [disk.file for disk in disks.disks_of(file, disks.storages_of(self.host)) if disk.shared]

    def misread(self, file: GuestFile) -> Iterator[str]:
        if _has_own_layout(file.current.values):
            yield (
                "Proxmox VE knows only the standard layout, and no option for it: prepare the guest for that"
                f" layout if it has the legacy one, then run 'qm set {self.vmid} --delete layout,meta'"
            )
        for key, text in file.current.values.items():
            for name in _OWN_DRIVE_OPTIONS.get(key.rstrip("0123456789"), ()):
                if name in properties(text, "file"):
                    yield f"Proxmox VE would drop the drive '{key}', which has '{name}': remove that option"
        if "vmstate" in file.current.values:
            yield "it is hibernated, and Proxmox VE's QEMU may not load that: start it, and shut it down"
        for name in file:
            if _has_own_layout(file[name].values):
                yield f"section [{name}] has a layout that Proxmox VE does not know: delete or revert it"

    def prepare_shutdown(self, options: MigrationOptions, default: int) -> int:
        return default if options.timeout is None else options.timeout

    def shut_down(self, seconds: int | None) -> None:
        """It is never killed."""
        control.shut_down(self.host, self.vmid, seconds=seconds, skiplock=True, restart_if_late=True)

    def start(self) -> None:
        control.start(self.host, self.vmid)

    def require_released(self) -> None:
        """Its process has exited, and nothing else writes to its disks."""

    def rename_volumes(self, file: GuestFile, renamed: Mapping[str, str]) -> None:
        disks.rename_volumes(file, renamed)

    def leave(self) -> None:
        release_volumes(self.host, self.vmid)

    def free(self, volid: str) -> None:
        delete_volume(self.host, volid)


def _has_own_layout(conf: Mapping[str, str]) -> bool:
    return layout.KEY in conf or created_by_release(conf)
