"""`GuestKind` for containers."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Mapping
from typing import Final

from quorate.backup.restore_test.isolation import CONTAINER_KEYS
from quorate.config.guest import GuestFile, is_true
from quorate.config.keyvalue import KeyValues
from quorate.config.sites.records import JOB
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.lxc.config import catalog, options
from quorate.guests.lxc.disks.mount_sources import is_out_of_reach
from quorate.guests.lxc.disks.snapshots import mark_unmounted
from quorate.guests.replication.container.cuts import can_cut, tracked
from quorate.guests.replication.container.origins import read_origins
from quorate.guests.replication.container.source import ContainerSource, Cutting
from quorate.guests.replication.container.target import ContainerReplica
from quorate.guests.replication.container.tree_images import TreeImage, attached_trees, recorded_images
from quorate.guests.replication.container.tree_return import return_to_trees
from quorate.node.host import Host
from quorate.schema.properties import properties
from quorate.sites.kinds.interface import COMMON_KEYS, Reading
from quorate.storage.driver import Driver, Feature
from quorate.storage.location import File
from quorate.storage.names import VolumeName, tree_image_id
from quorate.storage.replicas.paths import SITE_STAGING, staging_paths
from quorate.storage.replicas.record import job_of
from quorate.storage.replicas.store import Store
from quorate.storage.storages import Storages

_KEYS: Final = re.compile(rf"{CONTAINER_KEYS.pattern}|{COMMON_KEYS}|hostname|unprivileged")
_FEATURES: Final = ("keyctl", "nesting")


class ContainerKind:
    disk_keys: Collection[str] = frozenset(options.MOUNT_POINTS)
    required_keys: Collection[str] = (options.ROOTFS,)
    disk_label = "a container's image"
    has_bitmaps = False
    moves_live = False
    leaves_paths_out = True

    def set_option(self, section: KeyValues, key: str, value: str | None) -> None:
        options.set_value(section, key, value)

    def portable(self, key: str, value: str) -> str | None:
        if key != "features":
            return value if _KEYS.fullmatch(key) else None
        features = properties(value, "")
        return ",".join(f"{name}=1" for name in _FEATURES if is_true(features.get(name))) or "nesting=0"

    def further_dropped(self, section: KeyValues) -> list[str]:
        features = properties(section.values.get("features", ""), "")
        has_others = any(text != "0" and name not in _FEATURES for name, text in features.items())
        raw = {key for key, _ in options.raw_entries(section)} - {options.ENVIRONMENT}
        return [*raw, *["features"] * has_others]

    def options(self, section: KeyValues) -> dict[str, str]:
        return options.section_values(section)

    def is_valid(self, key: str, value: str) -> bool:
        try:
            catalog.checked_text(key, value)
        except ValueError:
            return False
        return True

    def is_privileged(self, options: Mapping[str, str]) -> bool:
        return not is_true(options.get("unprivileged"))

    def can_read(self, driver: Driver, volume: VolumeName) -> bool:
        is_tree = tree_image_id(volid := driver.volid(volume)) != volid
        return Feature.SNAPSHOT in driver.features(volume) if is_tree else can_cut(driver, volume)

    def format_on(self, driver: Driver, key: str, size: int) -> str | None:
        """Also on ZFS: the other site sends blocks, and a takeover then has nothing to unpack."""
        return "raw" if "rootdir" in driver.storage.contents and "raw" in driver.formats() else None

    def provide(self, host: Host, file: GuestFile, volids: Collection[str]) -> None:
        for image, tree in attached_trees(file.current.values).items():
            if image in volids:
                TreeImage(host, file.vmid or 0, tree).provide()

    def are_current(self, host: Host, vmid: int, volids: Collection[str], state: str) -> bool:
        return all(each.equals_tree(state) for each in recorded_images(host, vmid) if each.volid in volids)

    def prepare_copies(self, host: Host, vmid: int, volids: Collection[str]) -> None:
        """ext4 takes a copy of a mounted volume for one that the other site's node still has mounted."""
        for volid in volids:
            if not is_out_of_reach(host, volid):  # else the mount clears that mark
                mark_unmounted(host, vmid, volid)

    def reclaim(self, config: ConfigStore) -> None:
        return_to_trees(config)

    def source(self, host: Host, reading: Reading) -> ContainerSource:
        cutting = Cutting(
            job=JOB,
            vmid=reading.vmid,
            volumes=reading.volumes,
            select=reading.select,
            staging=SITE_STAGING,
            compare=reading.distrusts,
            log=reading.log,
            note_freeze=reading.note_freeze,
        )
        return ContainerSource(host, cutting, reading.progress)

    def origins(self, host: Host, vmid: int) -> Mapping[str, str]:
        return read_origins(host.settings, vmid)

    def replica(self, host: Host, vmid: int) -> ContainerReplica:
        return _Standby(host, vmid)

    def stop_tracking(self, host: Host, vmid: int, volids: Collection[str]) -> None:
        for image in recorded_images(host, vmid):
            image.snapshots().discard()
        for volid in volids:
            tracked(host, volid, SITE_STAGING).prune(lambda state: job_of(state) != JOB)
            if isinstance(location := Storages(host).location(volid), File):
                for path in reversed(staging_paths(location.path.resolve(), SITE_STAGING)):
                    path.unlink(missing_ok=True)


class _Standby(ContainerReplica):
    def prepare(self, store: Store, state: str, volids: Collection[str], log: Callable[[str], None]) -> None:
        super().prepare(store, state, volids, log)
        for image in recorded_images(self._host, self._vmid):
            if image.volid in volids:
                image.leave()
