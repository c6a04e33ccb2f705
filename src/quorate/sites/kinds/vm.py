"""`GuestKind` for VMs."""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping
from typing import Final

from quorate.backup.restore_test.isolation import VM_KEYS
from quorate.config.guest import DRIVES, GuestFile
from quorate.config.keyvalue import KeyValues
from quorate.config.sites.records import JOB
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.qemu.config.drives import CLOUD_INIT, DISKS
from quorate.guests.qemu.config.validation import value_problems
from quorate.guests.qemu.disk_view.locks import Purpose
from quorate.guests.qemu.disks import tpm
from quorate.guests.qemu.options import OPTIONS
from quorate.guests.qemu.write_tracking.bitmaps import store_of, tracking
from quorate.guests.replication.bitmaps.source import VmSource
from quorate.node.host import Host
from quorate.schema.parameters import verify
from quorate.schema.properties import properties
from quorate.sites.kinds.interface import COMMON_KEYS, Reading
from quorate.storage.driver import Driver
from quorate.storage.names import VolumeName
from quorate.storage.replicas.paths import has_record
from quorate.storage.replicas.record import job_of
from quorate.storage.traits import traits_of

EMPTY_DRIVE: Final = "none,media=cdrom"
CLOUD_INIT_DRIVE: Final = "cloudinit,media=cdrom"
_KEYS: Final = re.compile(
    rf"{VM_KEYS.pattern}|{COMMON_KEYS}|allow-ksm|audio0|autostart|balloon|ciupgrade|hotplug|ipconfig\d+"
    r"|keyboard|name|numa|migrate_downtime|migrate_speed|reboot|shares|spice_enhancements|startdate|tablet"
    r"|tdf|watchdog"
)


class VmKind:
    disk_keys: Collection[str] = frozenset(DISKS)
    required_keys: Collection[str] = ()
    disk_label = "a VM's disk"
    has_bitmaps = True
    moves_live = True
    leaves_paths_out = False

    def options(self, section: KeyValues) -> dict[str, str]:
        return {**section.values, **({} if section.notes is None else {"description": section.notes})}

    def set_option(self, section: KeyValues, key: str, value: str | None) -> None:
        if key == "description":
            section.notes = value
        elif value is None:
            section.values.pop(key, None)
        else:
            section.values[key] = value

    def portable(self, key: str, value: str) -> str | None:
        if key in DRIVES:
            drive = properties(value, "file")
            if value == CLOUD_INIT_DRIVE or CLOUD_INIT.fullmatch(drive.get("file", "")):
                return CLOUD_INIT_DRIVE
            return EMPTY_DRIVE if drive.get("media") == "cdrom" else None
        is_portable = (
            _KEYS.fullmatch(key)
            or (key == "vga" and properties(value, "type").get("type") != "virtio-gl")
            or (key == "rng0" and "hwrng" not in value)
            or (re.fullmatch(r"serial[0-3]", key) and value == "socket")
            or (re.fullmatch(r"usb\d+", key) and re.fullmatch(r"(host=)?spice(,usb3=[01])?", value))
            or (re.fullmatch(r"numa[0-7]", key) and "hostnodes" not in value)
        )
        return value if is_portable else None

    def further_dropped(self, section: KeyValues) -> list[str]:
        return []

    def is_valid(self, key: str, value: str) -> bool:
        if key in DRIVES and value == CLOUD_INIT_DRIVE:
            return True
        return not (verify({key: value}, OPTIONS, words=True)[1] or value_problems({key: value}, {}))

    def is_privileged(self, options: Mapping[str, str]) -> bool:
        return False

    def can_read(self, driver: Driver, volume: VolumeName) -> bool:
        return True

    def format_on(self, driver: Driver, key: str, size: int) -> str | None:
        """Files are qcow2, so that a recovery point costs only what the guest overwrites."""
        if "images" not in driver.storage.contents or not driver.formats():
            return None
        traits = traits_of(driver.storage.kind)
        return "qcow2" if key != tpm.KEY and traits.has_files and not traits.sends_snapshots else "raw"

    def provide(self, host: Host, file: GuestFile, volids: Collection[str]) -> None:
        """A VM's disks are sent themselves."""

    def are_current(self, host: Host, vmid: int, volids: Collection[str], state: str) -> bool:
        return True

    def prepare_copies(self, host: Host, vmid: int, volids: Collection[str]) -> None:
        """The guest recovers its own file systems."""

    def reclaim(self, config: ConfigStore) -> None:
        """See `provide`."""

    def source(self, host: Host, reading: Reading) -> VmSource:
        source = VmSource(
            host,
            reading.vmid,
            reading.volumes,
            is_paused=reading.is_paused,
            progress=reading.progress,
            purpose=Purpose.SITE,
        )
        source.target_states = reading.target_states
        return source

    def origins(self, host: Host, vmid: int) -> Mapping[str, str]:
        return {}

    def replica(self, host: Host, vmid: int) -> None:
        return None

    def stop_tracking(self, host: Host, vmid: int, volids: Collection[str]) -> None:
        if has_record(host.settings, vmid):
            with tracking(host, vmid, store_of(host, vmid)) as (tracker, _):
                for volid in volids:
                    tracker.prune(volid, lambda state: job_of(state) != JOB)
