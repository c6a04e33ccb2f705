"""The ``iscsi`` driver: the LUNs of one target as raw disks, through open-iscsi."""

from __future__ import annotations

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.storage.backends.block import BlockDriver
from quorate.storage.backends.iscsi import guest_luns
from quorate.storage.backends.iscsi.identity import LunNames
from quorate.storage.backends.iscsi.target import BY_ID, Lun, Target
from quorate.storage.driver import Feature, Transfer, Volume, VolumeInfo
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
        target = self.target
        guest_luns.hide_from_host(self.host)  # before a login makes udev examine the LUNs
        stamp = self.host.settings.at(f"/run/quorate-iscsi/{self.name}")
        with suppress(FileNotFoundError):
            if (
                target.is_logged_in()
                and 0 <= self.host.clock.now() - stamp.stat().st_mtime < REFRESH_INTERVAL
            ):
                return
        target.connect(f"storage '{self.name}' is not online")
        stamp.parent.mkdir(parents=True, exist_ok=True)
        stamp.touch()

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
        return BlockDevice(_link(volume))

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
            device = f"/dev/{self._linked_lun(volume).device}"
        except VolumeMissingError:
            return False
        # Reads only the links: stat would block on the files of other, hanging storages
        for descriptors in Path("/proc").glob("[0-9]*/fd"):
            with suppress(OSError):
                for descriptor in descriptors.iterdir():
                    with suppress(OSError):
                        if str(descriptor.readlink()) == device:
                            return True
        return False

    def is_active(self, volume: VolumeName, snapshot: str | None = None) -> bool:
        return _link(volume).exists()

    def activate_volume(self, volume: VolumeName, snapshot: str | None = None) -> Location:
        if snapshot is not None:
            raise self.unsupported(volume, "snapshotted")
        guest_luns.reserve(self.host, self.volid(volume), self.find_lun(volume, rescan=True))
        return self.location(volume)

    def check_identity(self, volume: VolumeName) -> None:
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
            self.target.rescan_disks(names.disks(lun.device), f"unable to rescan '{self.volid(volume)}'")
        self._check_name(volume, names, may_query=True)
        return self._linked_lun(volume)  # the rescan can make udev remove the link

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
            if lun.device == device:
                return lun
        raise StorageError(f"volume '{self.volid(volume)}' not part of target '{self.target.name}'")

    def _cannot_allocate(self) -> StorageError:
        return StorageError(f"can't allocate space in iscsi storage '{self.name}': use one of its LUNs")


def _link(volume: VolumeName) -> Path:
    return BY_ID / volume.file.split(".", 3)[3]
