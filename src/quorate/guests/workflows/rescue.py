"""Gives a volume with lost writes to a guest."""

from __future__ import annotations

from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.errors import GuestError
from quorate.guests.core.replicas.jobs import jobs_of
from quorate.guests.core.replicas.left_disks import forget_left_disks
from quorate.guests.core.replicas.lost_writes import find_left, owner_of_lost, set_aside
from quorate.guests.core.snapshots import free_unused_key
from quorate.guests.workflows.registry import load_guest
from quorate.node.host import Host
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages


def rescue(host: Host, volid: str, vmid: int) -> str:
    """Make a kept volume an unused disk of a guest of this node; return its key.

    Raises GuestError, StorageError.
    """
    if (guest := host.cfs.guests_fresh().get(vmid)) is not None and guest.node != host.node:
        raise GuestError(
            f"the volume is on this node, but guest {vmid} is on '{guest.node}': choose a guest of this node"
            " with --vmid, or migrate that one here"
        )
    config, storages = load_guest(host, vmid).config, Storages(host)
    if left := find_left(host, volid):
        volid = _take_from_replication(host, volid, left[0])
    owner = owner_of_lost(volid)
    with config.lock():
        file = config.read()
        config.check_lock(file)
        if storages.info(volid).format not in (
            ("raw", "subvol") if config.kind == "lxc" else ("raw", "qcow2", "vmdk")
        ):
            raise GuestError(f"{config.label} {vmid} cannot use the format of '{volid}'")
        guest = host.cfs.guests_fresh().get(owner)
        if guest is not None and volid in ConfigStore(host, owner, guest.kind).read(guest.node).to_text():
            raise GuestError(f"'{volid}' is already a disk of guest {owner}")
        key, new = free_unused_key(file.current.values), storages.reassigned_id(volid, vmid)
        file.current.values[key] = new
        config.write(file)  # first, so that a crash cannot leave the data without a name that is listed
        try:
            storages.rename(volid, new)
        except StorageError:
            storages.info(volid)  # raises if it was renamed after all
            del file.current.values[key]
            config.write(file)
            raise
    return key


def _take_from_replication(host: Host, volid: str, owner: int) -> str:
    """Set aside a disk that is still as a failover left it, unless a run may be writing to it."""
    guest = host.cfs.guests_fresh().get(owner)
    if guest is not None and volid in ConfigStore(host, owner, guest.kind).read(guest.node).to_text():
        for job in jobs_of(host.cfs, owner):
            if host.node in (job.source, job.target) and not job.disable:
                raise GuestError(
                    f"job {job.id} is about to replace '{volid}', and keeps a copy first: rescue that copy"
                    f" after its next run, or run 'pvesr disable {job.id}'"
                )
    if (kept := set_aside(host, volid, int(host.clock.now()))) == volid:
        raise StorageError(f"unable to rename '{volid}': check that nothing has it open")
    forget_left_disks(host.cfs, owner, host.node, [volid])
    return kept
