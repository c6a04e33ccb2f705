"""Lets a live migration carry what a VM has written to its shared disks since its last run to another site.

QEMU moves the bitmaps. The changes from before they began go ahead; without its bitmap, a state is void.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quorate.config.sites.records import JOB
from quorate.guests.qemu.write_tracking.backup_bitmaps import trackable_volumes
from quorate.guests.qemu.write_tracking.bitmaps import PREFIX, runtime_of
from quorate.node.host import Host
from quorate.storage.replicas.record import Entry, Record, decode_states, encode_states, job_of
from quorate.storage.replicas.store import read_record, write_record
from quorate.storage.storages import Storages

MAX_RANGES: Final = 1000
"""For one state, since they travel in a message. There are none once the running VM has had a run."""

Carried = Mapping[str, Mapping[str, list[int]]]
"""By key and state: the encoded clusters that had changed before the bitmap was added."""


def carried_states(host: Host, vmid: int, conf: Mapping[str, str]) -> Carried:
    """Call on the source, while no run can begin. Raises StorageError."""
    record, carried = read_record(runtime_of(host, vmid)), {}
    for key, volid in trackable_volumes(vmid, conf).items():
        known = record.volumes.get(volid, Entry()).states
        states = {
            name: each for name, each in known.items() if job_of(name) == JOB and len(each) <= MAX_RANGES
        }
        if states and Storages(host).storage(volid.partition(":")[0]).shared:
            carried[key] = encode_states(states)
    return carried


def bitmap_names(carried: Carried) -> dict[str, list[str]]:
    """Return by key those that QEMU is to move."""
    return {key: [PREFIX + state for state in states] for key, states in carried.items()}


def expect_states(host: Host, vmid: int, conf: Mapping[str, str], carried: Carried) -> None:
    """Call on the target, once its QEMU waits for the guest. Raises StorageError, ValueError."""
    volids = trackable_volumes(vmid, conf)
    entries = {volids[key]: Entry(states=decode_states(states)) for key, states in carried.items()}
    write_record(runtime_of(host, vmid), Record(volumes=entries))
