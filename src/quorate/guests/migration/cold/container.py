"""A container in a cold migration."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress

from quorate.base.dataclass import dataclass
from quorate.config.guest import GuestFile
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.guest import MigrationOptions
from quorate.guests.lxc.config.options import mount_points
from quorate.guests.lxc.disks import mounts
from quorate.guests.lxc.disks.volumes import free_volume
from quorate.guests.lxc.run import control, output_log, runtime
from quorate.guests.migration import shutdown_policy
from quorate.guests.migration.cold.guest import LocalVolume
from quorate.guests.migration.container.plan import plan_migration, rename_volumes
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.migration.routes import identity_blockers
from quorate.node.host import Host
from quorate.storage.storages import Storages


@dataclass(frozen=True, slots=True)
class ColdContainer:
    """Implements `ColdGuest`."""

    host: Host
    vmid: int

    def is_running(self) -> bool:
        return runtime.is_running(self.host.settings, self.vmid)

    def check_restart(self, options: MigrationOptions) -> None:
        if not options.online:
            raise MigrationError("running container can only be migrated in restart mode")

    def volumes(self, file: GuestFile, options: MigrationOptions) -> tuple[list[LocalVolume], list[str]]:
        plan = plan_migration(self.host, file, options.target, running=False, mapping=options.mapping)
        return [
            LocalVolume(move.volume.volid, move.volume.has_snapshots) for move in plan.moves
        ], plan.blockers + identity_blockers(Storages(self.host), plan.shared)

    def shared_volumes(self, file: GuestFile, options: MigrationOptions) -> list[str]:
        return plan_migration(self.host, file, options.target, running=False, mapping=options.mapping).shared

    def misread(self, file: GuestFile) -> Iterator[str]:
        """Proxmox VE has all options of containers."""
        return iter(())

    def prepare_shutdown(self, options: MigrationOptions, default: int) -> int:
        return shutdown_policy.prepare_shutdown(self.host, self.vmid, options, default)

    def shut_down(self, seconds: int | None) -> None:
        shutdown_policy.shut_down(self.host, self.vmid, seconds)

    def start(self) -> None:
        control.start(self.host, self.vmid)

    def require_released(self) -> None:
        """A file system that is mounted on two nodes is destroyed, so this must be certain."""
        mounts.unmount_all(self.host, self.vmid, strict=True)
        points = mount_points(ConfigStore(self.host, self.vmid, "lxc").read().current.values)
        mounts.require_unmounted(self.host, [point.volid for point in points if point.volid])

    def rename_volumes(self, file: GuestFile, renamed: Mapping[str, str]) -> None:
        rename_volumes(file, renamed, {})

    def leave(self) -> None:
        with suppress(OSError):  # the daily cleanup tries again
            output_log.discard(self.host.settings, self.vmid)

    def free(self, volid: str) -> None:
        free_volume(self.host, volid)
