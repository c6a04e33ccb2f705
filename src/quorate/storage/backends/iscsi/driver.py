"""The ``iscsi`` driver: the LUNs of one target as raw disks, through open-iscsi."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.base.errors import raising
from quorate.base.lock import LockTimeoutError, file_lock
from quorate.storage.backends.block import BlockDriver
from quorate.storage.backends.iscsi import guest_luns, path_loss, recovery
from quorate.storage.backends.iscsi.identity import LunNames
from quorate.storage.backends.iscsi.portals import PortalHistory
from quorate.storage.backends.iscsi.target import BY_ID, Lun, Target
from quorate.storage.backends.iscsi.users import open_devices
from quorate.storage.driver import LOCK_SECONDS, Feature, Transfer, Volume, VolumeInfo
from quorate.storage.location import BlockDevice, Location
from quorate.storage.names import StorageError, VolumeMissingError, VolumeName, parse_lun_name

REFRESH_INTERVAL: Final = 10.0
"""Seconds between attempts to find new LUNs and to log in to further portals."""


class IscsiDriver(BlockDriver):
    @property
    def target(self) -> Target:
        return Target(str(self.storage.options["target"]), str(self.storage.options["portal"]))

    def check_options(self) -> None:
        _ = self.target  # parses the name and the portal

    def activate(self) -> None:
        self._connect(discover=False)

    def activate_unattended(self) -> None:
        recovery.restart_stuck_daemon(self.host.settings, self.target.name)
        self._connect(discover=True)

    def check_serving(self) -> None:
        self.activate()
        if not self.target.luns():  # a server that boots can accept logins before its disks are ready
            raise StorageError(f"storage '{self.name}' is not online: its target offers no LUN to this node")

    def check_writable(self) -> None:
        """One write-protected LUN among others can be intended, and must not stop their guests."""
        luns = self.target.luns() if "images" in self.storage.contents else []
        if luns and all(lun.is_read_only for lun in luns):
            raise StorageError(
                f"storage '{self.name}' is read-only: its LUNs are write-protected, check this node's"
                " access on the server"
            )

    def list_volumes(self, vmid: int | None = None) -> list[Volume]:
        return [
            {
                "volid": f"{self.name}:{lun.name}",
                "content": "images",
                "format": "raw",
                "size": lun.size,
                "vmid": 0,
            }
            for lun in self.target.luns()
        ]

    def formats(self) -> tuple[str, ...]:
        return ()

    def parse_name(self, name: str) -> VolumeName:
        return parse_lun_name(name)

    def parse_new_name(self, vmid: int, name: str) -> VolumeName:
        raise self._cannot_allocate()

    def volume_name(self, vmid: int, stem: str, form: str) -> VolumeName:
        raise self._cannot_allocate()

    def features(self, volume: VolumeName, snapshot: str | None = None) -> frozenset[Feature]:
        return frozenset({Feature.COPY, Feature.DIRECT_IO, Feature.IO_URING} if snapshot is None else ())

    def location(self, volume: VolumeName, snapshot: str | None = None) -> Location:
        """Reads udev's links: the volume's own may lead to a single path of a multipath device."""
        link = _link(volume)
        with suppress(StorageError, OSError):
            if (lun := self._linked_lun(volume)).is_multipath and link.resolve().name != lun.device:
                return BlockDevice(lun.path)
        return BlockDevice(link)

    def allocate(
        self, vmid: int, size: int, form: str, volume: VolumeName | None = None, *, thin: bool = False
    ) -> VolumeName:
        raise self._cannot_allocate()

    def free(self, volume: VolumeName) -> bool:
        raise StorageError(f"can't free space in iscsi storage '{self.name}': delete the LUN on its server")

    def import_formats(self, volume: VolumeName, transfer: Transfer) -> tuple[str, ...]:
        return ()

    def info(self, volume: VolumeName) -> VolumeInfo:
        size = self.find_lun(volume).size
        return VolumeInfo(format="raw", size=size, used=size)

    def is_open(self, volume: VolumeName) -> bool:
        try:
            lun = self._linked_lun(volume)
        except VolumeMissingError:
            return False
        return bool(open_devices({lun.device, *lun.disks}))

    def is_active(self, volume: VolumeName, snapshot: str | None = None) -> bool:
        return _link(volume).exists()

    def activate_volume(self, volume: VolumeName, snapshot: str | None = None) -> Location:
        if snapshot is not None:
            raise self.unsupported(volume, "snapshotted")
        guest_luns.reserve(self.host, self.volid(volume), self.find_lun(volume, rescan=True))
        return self.location(volume)

    def check_identity(self, volume: VolumeName) -> None:
        if move := PortalHistory(self.host, self.target).pending_move():
            raise StorageError(f"unable to use storage '{self.name}': {move}: stop its guests there")
        self._check_name(volume, LunNames(self.host.settings.root))

    def find_lun(self, volume: VolumeName, *, rescan: bool = False) -> Lun:
        """Return a volume's LUN, after checking its identity.

        ``rescan``: ask the server now. Otherwise its answer can be `REFRESH_INTERVAL` old.
        """
        names = LunNames(self.host.settings.root)
        if not _link(volume).exists():
            self._check_name(volume, names)  # it may be present under an outdated name
        lun = self._linked_lun(volume)
        if rescan:
            self.target.rescan_disks(lun.disks, f"unable to rescan '{self.volid(volume)}'")
        self._check_name(volume, names, may_query=True)
        return self._linked_lun(volume)  # the rescan can make udev remove the link

    def _connect(self, *, discover: bool) -> None:
        target, what = self.target, f"storage '{self.name}' is not online"
        guest_luns.hide_from_host(self.host)  # before a login makes udev examine the LUNs
        path_loss.ensure_queueing(self.host)
        stamp = self.host.settings.at(f"/run/quorate-iscsi/{self.name}")
        if not discover and self._is_fresh(stamp):
            return
        # Two processes could otherwise each log in to another portal
        lock = file_lock(stamp.parent / ".locks" / f"{target.name}.lock", LOCK_SECONDS, clock=self.host.clock)
        with raising(StorageError, LockTimeoutError), lock:
            if not discover and self._is_fresh(stamp):
                return
            stamp.unlink(missing_ok=True)  # until the new devices are complete
            history = PortalHistory(self.host, target)
            if history.former_portals():
                target.leave_former_server(
                    f"unable to move storage '{self.name}' to portal '{target.portal}'"
                )
            target.connect(what, discover=discover or str(target.portal) not in history.configured)
            history.update()
            stamp.write_text(str(target.portal))

    def _is_fresh(self, stamp: Path) -> bool:
        try:
            age, portal = self.host.clock.now() - stamp.stat().st_mtime, stamp.read_text()
        except FileNotFoundError:
            return False
        return (
            0 <= age < REFRESH_INTERVAL and portal == str(self.target.portal) and self.target.is_logged_in()
        )

    def _check_name(self, volume: VolumeName, names: LunNames, *, may_query: bool = False) -> None:
        if problem := names.mismatch(_link(volume).name, may_query=may_query):
            raise StorageError(f"unable to use volume '{self.volid(volume)}': {problem}")

    def _linked_lun(self, volume: VolumeName) -> Lun:
        """Follow a volume's link. Its name is a user's input, and could lead to any disk of this node."""
        link = _link(volume)
        if not link.exists():
            raise VolumeMissingError(f"volume '{self.volid(volume)}' does not exist")
        device = Path(os.path.realpath(link)).name
        for lun in self.target.luns():
            if device in (lun.device, *lun.disks):
                return lun
        raise StorageError(f"volume '{self.volid(volume)}' not part of target '{self.target.name}'")

    def _cannot_allocate(self) -> StorageError:
        return StorageError(f"can't allocate space in iscsi storage '{self.name}': use one of its LUNs")


def _link(volume: VolumeName) -> Path:
    return BY_ID / volume.file.split(".", 3)[3]
