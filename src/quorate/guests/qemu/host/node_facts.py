"""Collects what this node offers to a VM, for the builders of its command line."""

from __future__ import annotations

import os
from functools import partial
from typing import Final

from quorate.guests.core.config.sizing import MIB
from quorate.guests.qemu.disks.volume_access import Protocol, VolumeAccess
from quorate.guests.qemu.hardware.context import NodeFacts
from quorate.guests.qemu.host.cpus import with_cpu_facts
from quorate.guests.qemu.host.installed import qemu_version
from quorate.guests.qemu.host.kvm import kvm_works
from quorate.node.host import Host
from quorate.node.net.bridge_ports import BridgeError, bridge_mtu
from quorate.storage.backends.btrfs.subvolumes import has_checksums
from quorate.storage.driver import Feature
from quorate.storage.location import BlockDevice, File, Location, RbdImage
from quorate.storage.names import StorageError, parse_volume_id
from quorate.storage.storages import Storages

MAX_SECTOR_SIZE: Final = 4096
"""QEMU rounds requests up to the sector size of the storage."""


def machine_of(host: Host, *, machine: str | None = None, cpu: str | None = None) -> NodeFacts:
    """Describe what this node offers. ``machine``, ``cpu``: as the source of a migration runs it."""
    storages = Storages(host)
    facts = NodeFacts(
        kvm=kvm_works(host.settings.at("/dev/kvm")),
        processors=os.cpu_count() or 1,
        path_of=storages.path,
        supports_io_uring=storages.supports_io_uring,
        access_of=partial(volume_access, storages),
        is_padded=partial(_is_padded, storages),
        vhost=host.settings.at("/dev/vhost-net").exists(),
        machine=machine,
        cpu=cpu,
        name=host.node,
        qemu=qemu_version(host),
        bridge_mtu=partial(_bridge_mtu, host),
    )
    return with_cpu_facts(host, facts)


def volume_access(storages: Storages, volid: str) -> VolumeAccess:
    """Return how QEMU has to open a volume. Raises StorageError."""
    protocols, location = {BlockDevice: Protocol.DEVICE, RbdImage: Protocol.RBD}, storages.location(volid)
    return VolumeAccess(
        protocol=protocols.get(type(location), Protocol.FILE),
        direct_io=Feature.DIRECT_IO in storages.features(volid),
        has_checksums=_has_checksums(storages, volid, location),
    )


def is_safe_for_io_uring(host: Host, volume: str) -> bool:
    """QEMU 7.2 hangs if io_uring completes a short read at once, as it can in a file's partial last sector.

    qemu-img leaves such a sector in a qcow2 image that it has created or snapshotted.
    """
    storages = Storages(host)
    location = storages.location(volume)
    try:
        is_aligned = not isinstance(location, File) or location.path.stat().st_size % MAX_SECTOR_SIZE == 0
    except OSError:
        return False  # QEMU reports why it cannot open the file
    return is_aligned and storages.supports_io_uring(volume)


def _bridge_mtu(host: Host, bridge: str) -> int | None:
    try:
        return bridge_mtu(host, bridge)
    except BridgeError:
        return None  # the start check refuses it; 'qm showcmd' works without the bridge


def _has_checksums(storages: Storages, volid: str, location: Location) -> bool:
    """By the file itself: a directory storage can be on btrfs too, and ``nocow`` converts no older disk."""
    kind = storages.driver(parse_volume_id(volid).storage).storage.kind
    if kind not in ("btrfs", "dir") or not isinstance(location, File):
        return False
    try:
        return has_checksums(location.path)
    except OSError:
        return False  # QEMU reports why it cannot open the file


def _is_padded(storages: Storages, volid: str) -> bool:
    """Volume managers round sizes up to whole MiB, and a file that was copied from one keeps that size."""
    if not isinstance(storages.location(volid), File):
        return True
    try:
        return storages.info(volid).size % MIB == 0
    except StorageError:
        return False  # QEMU reports why it cannot open the file
