"""Chooses where a standby and its disks go, and creates and frees its volumes. The other site has no say."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace

from quorate.cfs.maintenance import read_drains
from quorate.cfs.sites import store as records
from quorate.cfs.sites.status import read_statuses
from quorate.config.sites.records import Link, Site
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.pool_limits.admission import admit_growth, admit_space
from quorate.guests.migration.disks import DEFAULT, parse_map
from quorate.guests.qemu.config.drives import UNUSED
from quorate.guests.replication.bitmaps.receiver import free_replicas
from quorate.node.host import Host
from quorate.sites.description import Description, Disk
from quorate.sites.errors import SiteError
from quorate.sites.kinds.table import KINDS
from quorate.sites.standby.config import keep_unused
from quorate.storage.backends.files.image_files import BLOCK
from quorate.storage.names import StorageError
from quorate.storage.replicas.record import Entry
from quorate.storage.replicas.store import Store
from quorate.storage.replicas.write_token import take_token
from quorate.storage.space import SpaceError
from quorate.storage.status import measure
from quorate.storage.storages import Storages


def choose_node(host: Host, site: Site, description: Description) -> str:
    """Return the node with the fewest standbys that has storages for this one. Raises SiteError, CfsError."""
    guests, nodes = host.cfs.guests(), read_statuses(host.cfs, host.clock.now()).keys() | {host.node}
    counts = Counter(guests[vmid].node for vmid in records.linked_ids(host.cfs) & guests.keys())
    drained, errors = read_drains(host.cfs, nodes), []
    for node in sorted(nodes, key=lambda name: (name in drained, counts[name], name)):
        try:
            for disk in description.disks.values():
                _candidates(host, site, description.kind, disk, node)
        except SiteError as err:
            errors.append(err)
        else:
            return node
    raise errors[0]


def choose_storage(host: Host, site: Site, kind: str, disk: Disk) -> str:
    """Without a map: the storage of the same name, else the one with most space that takes snapshots."""
    candidates = _candidates(host, site, kind, disk, host.node)
    if len(candidates) == 1 or disk.storage in candidates:
        return disk.storage if disk.storage in candidates else candidates[0]
    storages = {name: Storages(host).storage(name) for name in candidates}
    ranked = [
        (storages[name].kind != "lvm", status.space.total - status.space.used, name)
        for name, status in zip(storages, measure(host.settings, host.node, storages), strict=True)
        if not isinstance(status.space, SpaceError)
    ]
    if not ranked:
        raise SiteError(f"none of the storages {', '.join(candidates)} is active on node '{host.node}'")
    return max(ranked)[2]


def provide_volumes(
    host: Host, config: ConfigStore, store: Store, site: Site, link: Link, description: Description
) -> tuple[Link, list[str]]:
    """Create a volume for each disk that has none; return the new link, and these. Hold an admission."""
    storages, vmid, created = Storages(host), config.vmid, []
    for number, disk in sorted(description.disks.items(), key=lambda each: each[1].key != "rootfs"):
        if (volid := link.volumes().get(number)) is not None:
            with store.locked(recover=False):
                present = store.size(volid) if store.exists(volid) else None
            if present is not None:
                if present < disk.size:
                    admit_growth(vmid, volid, disk.size - present)
                continue
        storage = choose_storage(host, site, description.kind, disk)
        admit_space(vmid, disk.size)
        with config.opened(skiplock=True) as file:
            if file.current.values.keys() >= {*UNUSED}:
                raise SiteError(f"the standby has {len(UNUSED)} former disks: delete its recovery points")
            form = _format(storages, storage, description.kind, disk, host.node)
            if site.migration and disk.size % BLOCK:  # only a raw disk can hide that it was rounded up
                form = "raw"
            volid = storages.allocate(storage, vmid, disk.size, format=form, thin=True)
            with store.locked(recover=False):
                store.update({volid: Entry(complete=False, written=False)})
            keep_unused(file.current, volid)
            config.write(file)
        created.append(volid)
        disks = {**link.disks, number: [disk.key, volid, disk.size]}
        link = records.change_link(host.cfs, vmid, link.id, lambda old, new=disks: replace(old, disks=new))  # type: ignore[misc]
    claim_shared(host, vmid, link.volumes().values())
    return link, created


def claim_shared(host: Host, vmid: int, volids: Iterable[str]) -> None:
    """Let this node track the volumes if any is shared. The guest must be here, and not be migrating."""
    definitions = Storages(host).definitions()
    if any((each := definitions.get(volid.partition(":")[0])) and each.shared for volid in volids):
        take_token(host, vmid)


def free_unneeded(host: Host, config: ConfigStore, store: Store, link: Link, needed: Collection[str]) -> Link:
    """Delete the link's volumes that are mere copies, unused, and not ``needed``; return the new link."""
    values = config.read().current.values
    unused = {values[key] for key in UNUSED if key in values} & {*link.volumes().values()} - {*needed}
    if not unused:
        return link
    with config.opened(skiplock=True) as file, store.locked() as record:
        copies = {volid for volid in unused if not record.volumes.get(volid, Entry()).written}
        free_replicas(store, lambda volid: volid in copies, host.out.line)
        freed = copies - store.record.volumes.keys()
        for key in [key for key in UNUSED if file.current.values.get(key) in freed]:
            del file.current.values[key]
        config.write(file)
    gone = freed | (unused - copies)  # a disk with writes of this site stays, as an ordinary unused one

    def without(old: Link) -> Link:
        return replace(old, disks={number: each for number, each in old.disks.items() if each[1] not in gone})

    return records.change_link(host.cfs, config.vmid, link.id, without)


def check_map(host: Host, mapping: Mapping[str, str]) -> None:
    """Raise SiteError for a storage that cannot hold any guest's disk."""
    definitions = Storages(host).definitions()
    for name in mapping.values():
        if name not in definitions:
            raise SiteError(f"storage '{name}' does not exist in this cluster")
        if {"images", "rootdir"}.isdisjoint(definitions[name].contents):
            raise SiteError(f"storage '{name}' has neither the content type 'images' nor 'rootdir'")


def _candidates(host: Host, site: Site, kind: str, disk: Disk, node: str) -> list[str]:
    storages, mapping = Storages(host), parse_map(site.target_storage)
    advice = f"'pvesr site set {site.name} --target-storage STORAGE' at the standby's site chooses one"
    if mapping and (target := mapping.get(disk.storage, mapping.get(DEFAULT))) is None:
        raise SiteError(f"no storage is mapped to '{disk.storage}', which has '{disk.key}': {advice}")
    names = [target] if mapping else sorted(storages.definitions())
    if not (found := [name for name in names if name and _format(storages, name, kind, disk, node)]):
        which = f"storage '{names[0]}' cannot" if mapping else "no storage can"
        raise SiteError(f"{which} hold {KINDS[kind].disk_label} on node '{node}': {advice}")
    return found


def _format(storages: Storages, name: str, kind: str, disk: Disk, node: str) -> str | None:
    """Return None if the storage cannot hold the disk."""
    try:
        return KINDS[kind].format_on(storages.driver(name, node), disk.key, disk.size)
    except StorageError:
        return None
