"""The common base of the drivers for thick and thin logical volumes."""

from __future__ import annotations

from abc import abstractmethod
from collections.abc import Iterable, Mapping
from contextlib import AbstractContextManager, suppress
from typing import Final

from quorate.storage.backends.block import BlockDriver
from quorate.storage.backends.lvm.group import LogicalVolume, VolumeGroup, checked_name
from quorate.storage.driver import Volume
from quorate.storage.location import BlockDevice, Location
from quorate.storage.names import StorageError, VolumeInUseError, VolumeMissingError, VolumeName
from quorate.storage.tools import MissingToolError, ToolError, run_tool

SETTLE_SECONDS: Final = 5
"""How long udev may take to close a device that it probes."""

Volumes = Mapping[str, LogicalVolume]


class LogicalVolumeDriver(BlockDriver):
    """A storage whose volumes are in one volume group."""

    _group: VolumeGroup | None = None

    @property
    def group(self) -> VolumeGroup:
        if self._group is None:
            self._group = VolumeGroup(self.name, self.storage, self.host)
        return self._group

    def check_options(self) -> None:
        checked_name(str(self.storage.options["vgname"]))

    def on_add(self, secrets: Mapping[str, str]) -> Mapping[str, str]:
        self.group.identity.forget()  # that of a former storage with this name
        self.group.refresh()
        return super().on_add(secrets)

    def on_remove(self) -> None:
        with suppress(StorageError):  # an invalid name has no record
            self.group.identity.forget()

    def accept_identity(self) -> None:
        self.group.refresh()
        self.group.identity.write(self.group.state().uuid)

    def lock(self) -> AbstractContextManager[None]:  # type: ignore[override]
        return self.group.lock()

    @abstractmethod
    def holds(self, found: LogicalVolume) -> bool:
        """Return whether a logical volume of the group is of this storage's kind."""

    def parse_name(self, name: str) -> VolumeName:
        volume = super().parse_name(name)
        if volume.base is not None:
            raise StorageError(f"unable to parse lvm volume name '{name}'")
        return volume

    def device_name(self, volume: VolumeName, snapshot: str | None = None) -> str:
        """Return the name of the logical volume that holds a volume or its snapshot."""
        return volume.file if snapshot is None else f"snap_{volume.file}_{snapshot}"

    def location(self, volume: VolumeName, snapshot: str | None = None) -> Location:
        return BlockDevice(self.group.path(self.device_name(volume, snapshot)))

    def is_active(self, volume: VolumeName, snapshot: str | None = None) -> bool:
        return self.group.path(self.device_name(volume, snapshot)).is_block_device()

    def is_open(self, volume: VolumeName) -> bool:
        return self._stays_open(volume.file)

    def find(self, volumes: Volumes, volume: VolumeName, snapshot: str | None = None) -> LogicalVolume:
        """Return the row of a volume or its snapshot; raise VolumeMissingError if this storage has none."""
        name = self.device_name(volume, snapshot)
        if name not in volumes or not self.holds(volumes[name]):
            raise VolumeMissingError(f"no such logical volume {self.group.name}/{name}")
        return volumes[name]

    def entry(self, name: str, found: LogicalVolume) -> Volume | None:
        """Return the entry for the storage's content; None if ``name`` is not that of a guest's volume."""
        try:
            volume = self.parse_name(name)
        except StorageError:
            return None
        entry: Volume = {
            "volid": self.volid(volume),
            "content": "images",
            "format": volume.format,
            "size": found.size,
            "vmid": volume.owner,
        }
        return entry if found.created is None else entry | {"ctime": found.created}

    def deactivate_devices(self, volume: VolumeName, names: Iterable[str]) -> None:
        """Remove devices from this node, also those whose logical volume another node has deleted."""
        what = f"unable to deactivate volume '{self.volid(volume)}'"
        for name in filter(self.group.is_mapped, names):
            if self._stays_open(name):
                raise VolumeInUseError(f"{what}: '{self.group.path(name)}' is in use")
            with suppress(ToolError):  # the volume or the group may be gone; dmsetup reports other causes
                run_tool(["lvchange", "-aln", self.group.full_name(name)], what)
            if self.group.is_mapped(name):
                run_tool(["dmsetup", "remove", "--retry", self.group.mapper_name(name)], what)

    def check_closed(self, volume: VolumeName, what: str) -> None:
        if self.is_open(volume):
            raise VolumeInUseError(f"{what}: it is in use")

    def _stays_open(self, name: str) -> bool:
        if not self.group.is_mapped(name) or not self._is_open(name):
            return False
        # udev opens a device for a moment after it was created or written
        with suppress(MissingToolError):
            argv = ["udevadm", "settle", f"--timeout={SETTLE_SECONDS}"]
            run_tool(argv, "unable to wait for udev", accept=(0, 1))
        return self._is_open(name)

    def _is_open(self, name: str) -> bool:
        """Query the kernel, which responds even if the group's disks do not."""
        argv = ["dmsetup", "info", "--columns", "--noheadings", "-o", "open", self.group.mapper_name(name)]
        try:
            return run_tool(argv, f"unable to query '{self.group.path(name)}'").stdout.strip() != "0"
        except ToolError:
            if self.group.is_mapped(name):
                raise
            return False


def snapshots_of(origins: Mapping[str, str], stem: str, suffix: str = "") -> dict[str, str]:
    """Return the logical volumes that are snapshots of ``stem``, by snapshot name.

    ``origins``: for each logical volume, the origin that LVM records, if any. Underscores make the names
    ambiguous: without an origin, ``snap_A_B_C`` belongs to the volume ``A_B`` if that exists.
    """
    prefix, snapshots = f"snap_{stem}_", {}
    for name, origin in origins.items():
        if name.startswith(prefix) and name.endswith(suffix):
            snapshot = name.removeprefix(prefix).removesuffix(suffix)
            rivals = (f"{stem}_{snapshot[:end]}{suffix}" for end, char in enumerate(snapshot) if char == "_")
            recorded = bool(origin) and name.startswith(f"snap_{origin}_")
            if origin == stem if recorded else not any(rival in origins for rival in rivals):
                snapshots[snapshot] = name
    return snapshots
