"""Writes the other site's options into a standby's config. Pure.

Only what has changed at the other site is written, so that what root has set here stays.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Mapping

from quorate.config.guest import GuestFile
from quorate.config.keyvalue import KeyValues
from quorate.guests.core.config.sizes import size_text
from quorate.guests.migration.disks import DEFAULT
from quorate.guests.qemu.config.drives import CLOUD_INIT, UNUSED
from quorate.schema.properties import properties
from quorate.sites.description import DEFERRED, Description, disk_options
from quorate.sites.kinds.table import KINDS
from quorate.sites.kinds.vm import CLOUD_INIT_DRIVE
from quorate.storage.names import tree_image_id


def apply_options(
    file: GuestFile, new: Description, old: Mapping[str, str], bridges: Mapping[str, str], cloud_init: str
) -> None:
    """``old``: the options that were last applied. ``cloud_init``: the ID for such a volume."""
    section, disks = file.current, {disk.key for disk in new.disks.values()}
    for key in sorted({*new.options, *old} - {*DEFERRED, *disks}):
        value, present = new.options.get(key), section.values.get(key, "")
        if _is_nic(key) and value is not None:
            value = _mapped_nic(value, old.get(key), present, bridges)
        elif value == old.get(key) and key != "unprivileged":
            continue
        elif value == CLOUD_INIT_DRIVE:
            value = f"{cloud_init},media=cdrom"
        if (volid := _disk_of(key, present)) is not None:
            keep_unused(section, volid)
        KINDS[new.kind].set_option(section, key, value)


def apply_disks(
    file: GuestFile, new: Description, volumes: Mapping[str, str], known: Collection[str]
) -> None:
    """Attach ``volumes`` (by number). Other ``known`` ones, and disks in their way, become unused."""
    values, wanted = file.current.values, {disk.key: volumes[number] for number, disk in new.disks.items()}
    present = {key: volid for key, value in values.items() if (volid := _disk_of(key, value))}
    local = {
        tree_image_id(volid): disk_options(values[key], portable=False) for key, volid in present.items()
    }
    for key, volid in present.items():
        if key in UNUSED:
            if volid in wanted.values():
                del values[key]
        elif wanted.get(key) != volid and (key in wanted or volid in known):
            del values[key]
            if volid not in wanted.values():
                keep_unused(file.current, volid)
    for number, disk in new.disks.items():
        parts = [disk.options, local.get(volumes[number], ""), f"size={size_text(disk.size)}"]
        values[disk.key] = ",".join([volumes[number], *sorted(filter(None, ",".join(parts).split(",")))])


def keep_unused(section: KeyValues, volid: str) -> None:
    """Name a volume in the config, so that a destroy frees it. Raises ValueError."""
    if volid not in (value for key, value in section.values.items() if key in UNUSED):
        if (free := next((key for key in UNUSED if key not in section.values), None)) is None:
            raise ValueError(f"the guest has {len(UNUSED)} unused disks")
        section.values[free] = volid


def disconnected_nics(values: Mapping[str, str], offered: Mapping[str, str]) -> list[str]:
    """Describe the NICs that have a bridge only at the other site."""
    return [
        f"{key} (bridge {bridge})"
        for key, value in offered.items()
        if _is_nic(key) and (bridge := properties(value, "").get("bridge"))
        if "bridge" not in properties(values.get(key, ""), "")
    ]


def _mapped_nic(offered: str, old: str | None, present: str, bridges: Mapping[str, str]) -> str:
    """The site's map decides. Without an entry the NIC keeps the bridge that it has here, if any."""
    nic, here = properties(offered, ""), properties(present, "")
    bridge = nic.pop("bridge", None)
    mapped = bridge and bridges.get(bridge, bridges.get(DEFAULT))
    if "bridge" in here and offered == old and not mapped:
        return present
    if mapped:
        nic["bridge"] = mapped
    elif "bridge" in here and _is_same_network(nic, here, bridge, old):
        nic.pop("link_down", None)
        nic |= {key: here[key] for key in ("bridge", "link_down") if key in here}
    else:
        nic["link_down"] = "1"
    return ",".join(f"{key}={value}" if key else value for key, value in nic.items())


def _is_same_network(
    nic: Mapping[str, str], here: Mapping[str, str], bridge: str | None, old: str | None
) -> bool:
    """A guest that returns has the other site's name for its bridge. Its VLAN must be the same."""
    is_returning = old is not None and properties(old, "").get("bridge") in (here["bridge"], bridge)
    return is_returning and all(nic.get(key) == here.get(key) for key in ("tag", "trunks"))


def _is_nic(key: str) -> bool:
    return re.fullmatch(r"net\d+", key) is not None


def _disk_of(key: str, value: str) -> str | None:
    """Return the volume of a disk that holds data."""
    if not re.fullmatch(r"(?:ide|scsi|virtio|sata|efidisk|tpmstate|mp|unused)\d+|rootfs", key):
        return None
    options = properties(value, "file")
    volid = options.get("volume") or options.get("file", "")
    is_data = options.get("media") != "cdrom" and not CLOUD_INIT.fullmatch(volid)
    return volid if is_data and ":" in volid and not volid.startswith("/") else None
