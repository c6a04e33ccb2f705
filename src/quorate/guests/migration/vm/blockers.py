"""Why a VM cannot run on another node, determined from its config, storage.cfg and the mappings. No I/O."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from quorate.config.guest import GuestFile
from quorate.config.mappings import Mappings
from quorate.config.storage import Storage
from quorate.guests.migration.disks import Disk, disks_of, local_resources, plan, unavailable
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.qemu.config.drives import DISKS, Drive
from quorate.guests.qemu.passthrough.mobility import mapping_blockers


def node_blockers(
    file: GuestFile,
    storages: Mapping[str, Storage],
    nodes: Iterable[str],
    *,
    owner: str,
    recovery: bool,
    mappings: Mappings | None = None,
    replicas: Mapping[str, Collection[str]] | None = None,
) -> dict[str, str]:
    """Return the reason for each of ``nodes`` that cannot take the VM from its ``owner``.

    A migration copies local disks. A ``recovery`` cannot, but needs only the disks that a start opens.
    ``replicas``: the volumes of the VM's replicas, by node. ``file`` must have its VMID.
    """
    others = [node for node in nodes if node != owner]
    try:
        disks = disks_of(file, storages)
    except MigrationError as err:
        return dict.fromkeys(others, str(err))
    local: list[Disk] = []
    if recovery:
        disks = [disk for disk in disks if _is_needed_to_start(disk)]
        local, common = [disk for disk in disks if not disk.shared], []
    else:
        assert file.vmid is not None
        common = list(plan(disks, file.vmid, running=False, with_local_disks=True).refused)
    if devices := local_resources(file.current.values):
        common.append(f"uses local devices: {', '.join(devices)}")
    reasons = {
        node: [
            *_not_replicated(local, (replicas or {}).get(node)),
            *common,
            *mapping_blockers(file.current.values, mappings or {}, node, live=not recovery),
            *(f"storage '{name}' is not available" for name in unavailable(disks, storages, node)),
        ]
        for node in others
    }
    return {node: "; ".join(texts) for node, texts in reasons.items() if texts}


def _not_replicated(local: list[Disk], replica: Collection[str] | None) -> list[str]:
    if replica is None:
        return [f"has local disks: {', '.join(disk.file for disk in local)}"] if local else []
    # A start creates a cloud-init drive that is missing
    missing = [disk.file for disk in local if disk.file not in replica and not Drive(disk.file).is_cloud_init]
    return [f"its replica lacks {', '.join(missing)}"] if missing else []


def _is_needed_to_start(disk: Disk) -> bool:
    """An HA start leaves the drive of a missing ISO image empty."""
    drive = Drive(disk.file)
    is_iso = disk.cdrom and drive.volume is not None and drive.content == "iso"
    return not is_iso and any(key in DISKS for key in disk.keys)
