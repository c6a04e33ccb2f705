"""Fits a guest's config, which is current, to the older replica from which HA recovers it."""

from __future__ import annotations

import time
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from quorate.base.units import age_text
from quorate.cfs.listings import Guest
from quorate.cfs.sites.rewinds import note_rewind
from quorate.config.guest import LOST_SNAPSHOT, PENDING, GuestFile
from quorate.guests.core.config.sizes import parse_size, size_text
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.replicas.entries import attached_disks, entries, local_entries
from quorate.guests.core.replicas.errors import ReplicationError
from quorate.guests.core.replicas.jobs import find_job
from quorate.guests.core.replicas.left_disks import record_left_disks
from quorate.guests.core.replicas.left_snapshots import record_left
from quorate.guests.core.replicas.marks import Mark, read_marks, write_mark
from quorate.guests.core.replicas.recent_losses import record_loss
from quorate.guests.core.replicas.records import Replica, read_replica, replicas_of, unrecorded_targets
from quorate.guests.core.replicas.risk import Risk, is_online, read_risk
from quorate.guests.core.volumes.copies import Copy, Disk, fit
from quorate.node.host import Host
from quorate.storage.names import StorageError, parse_volume_id
from quorate.storage.storages import Storages

_FIXED_SIZE: Final = ("efidisk", "tpmstate")


class Loss(NamedTuple):
    """What a recovery from a replica would lose. ``missing``: the keys of the disks that it lacks."""

    vmid: int
    guest: Guest
    replica: Replica
    missing: list[str]
    text: str


def accept_loss(host: Host, loss: Loss, *, without_missing: bool) -> str:
    """Let HA recover a guest from the replica; return what that loses. Raises ReplicationError, CfsError."""
    lacks = f"the replica lacks {', '.join(loss.missing)}"
    if loss.missing and not without_missing:
        raise ReplicationError(f"{lacks}: add --without-missing-disks to remove that from the guest's config")
    write_mark(host.cfs, loss.vmid, Mark.PARTIAL if loss.missing else Mark.ACCEPTED, loss.replica.time)
    return loss.text + (f"; {lacks}" if loss.missing else "")


def find_loss(host: Host, job_id: str) -> Loss:
    """Check that a job's present replica can be used now. Raises ReplicationError, GuestError, CfsError."""
    job = find_job(host.cfs, job_id)
    guest = host.cfs.guests_fresh().get(job.guest) if job else None
    if job is None or guest is None:
        raise ReplicationError(f"no such job '{job_id}'")
    if is_online(host.cfs, guest.node):
        raise ReplicationError(
            f"node '{guest.node}' of guest {job.guest} is online, so nothing has to be lost: update the"
            f" replica with 'pvesr run --id {job_id}' there"
        )
    if (replica := read_replica(host.cfs, job)) is None:
        raise ReplicationError(f"job '{job_id}' has no complete replica: bring node '{guest.node}' back")
    conf = ConfigStore(host, job.guest, guest.kind).read(guest.node).current.values
    disks = [entry for entry in local_entries(conf, Storages(host).definitions()) if entry.is_attached]
    missing = [entry.key for entry in disks if entry.volume not in replica.volumes]
    if "rootfs" in missing:
        raise ReplicationError(f"the replica lacks {', '.join(missing)}: bring node '{guest.node}' back")
    risk = read_risk(host.cfs, job.guest, replica, host.clock.now())
    return Loss(job.guest, guest, replica, missing, _describe(host, job.guest, replica, risk))


def fit_to_replica(
    host: Host, file: GuestFile, source: str, target: str, guest: Guest | None = None
) -> list[str]:
    """Change the config of a fenced guest for the replica on ``target``, if any; return what is lost.

    ``guest``: as for `read_risk`. Raises CfsError, StorageError.
    """
    assert file.vmid is not None
    if target in unrecorded_targets(host.cfs, file.vmid, source):
        notes = [f"the replica on node '{target}' is of unknown age: all writes since its last run are lost"]
        note_rewind(host.cfs, file.vmid)
        record_loss(host.cfs, file.vmid, host.clock.now(), [f"recovered from node '{source}'", *notes])
        return notes
    replica = next((each for each in replicas_of(host.cfs, file.vmid) if each.node == target), None)
    if replica is None:
        return []
    present = [name for name in file if not _is_lost(file[name].values)]
    disks = [entry.volume for entry in local_entries(file.current.values, Storages(host).definitions())]
    risk = read_risk(host.cfs, file.vmid, replica, host.clock.now(), guest)
    notes = [_describe(host, file.vmid, replica, risk), *_fit_sections(host, file, replica, source)]
    lost = [name for name in present if _is_lost(file[name].values)]
    if lost and not _has_snapshots(host, replica):
        left = [(entry.volume, name) for name in lost for entry in entries(file[name].values)]
        record_left(host.cfs, file.vmid, source, left)
    if len(notes) > 1 or risk.loss:
        note_rewind(host.cfs, file.vmid)
        record_loss(host.cfs, file.vmid, host.clock.now(), [f"recovered from node '{source}'", *notes])
        record_left_disks(host.cfs, file.vmid, source, disks, host.clock.now())
    write_mark(host.cfs, file.vmid, Mark.RECOVERED, replica.time)
    return notes


def disks_of(host: Host, values: Mapping[str, str], attached: Mapping[str, int] | None = None) -> list[Disk]:
    """List the disks of a guest that has lost its local ones. Raises StorageError."""
    shared = {name for name, storage in Storages(host).definitions().items() if storage.shared}
    return [
        Disk(key, volume, volume.partition(":")[0] in shared, (attached or {}).get(key, 0))
        for key, volume in attached_disks(values).items()
    ]


def replica_copy(host: Host, file: GuestFile, replica: Replica, source: str, now: float) -> Copy:
    """Describe a replica of a guest of ``source`` for `copies.choose`. Raises CfsError, StorageError."""
    assert file.vmid is not None
    risk, values = read_risk(host.cfs, file.vmid, replica, now), file.current.values
    local = [each for each in local_entries(values, Storages(host).definitions()) if each.is_attached]
    missing = [each.key for each in local if each.volume not in replica.volumes and not risk.may_lack_disks]
    unusable = risk.hold or ""
    if missing:
        unusable = f"its replica lacks {', '.join(missing)}"
        if "rootfs" not in missing:
            unusable += f"; 'pvesr accept-loss {replica.job} --without-missing-disks' uses it anyway"
    copied = {each.key: each.volume for each in local if each.volume in replica.volumes}
    return Copy(
        node=replica.node,
        text=f"a replica that is {age_text(max(0, now - replica.time))} old",
        time=replica.time if risk.loss else int(now),  # no backup is better than one that lacks no write
        unusable=unusable,
        is_partial=bool(missing),
        is_mixed=bool(risk.loss) and fit(disks_of(host, values), copied, replica.time).is_mixed,
        warnings=preview_fit(host, file, replica, source),
    )


def preview_fit(host: Host, file: GuestFile, replica: Replica, source: str) -> list[str]:
    """Return what `fit_to_replica` would take out of the config. Raises CfsError, StorageError."""
    return list(_fit_sections(host, GuestFile(file.to_text(), file.vmid), replica, source, "will be"))


def lacks_snapshots(host: Host, file: GuestFile, replica: Replica) -> bool:
    """Return whether a recovery would make a snapshot unusable. Raises CfsError, StorageError."""
    fitted = GuestFile(file.to_text(), file.vmid)
    list(_fit_sections(host, fitted, replica, ""))
    return any(_is_lost(fitted[name].values) and "snapstate" not in file[name].values for name in file)


def finish_recovery(host: Host, kind: str, file: GuestFile, replica_time: int) -> None:
    """At the first start, repeat a resize that came after the last run. A guest is not kept down for it."""
    host.out.line(f"starting from the replica of {_moment(replica_time)}")
    storages = Storages(host)
    for entry in local_entries(file.current.values, Storages(host).definitions()):
        if not entry.size or entry.key.startswith(_FIXED_SIZE):
            continue
        try:
            size, wanted = storages.info(entry.volume).size, parse_size(entry.size)
            if 0 < size < wanted and kind == "qemu":
                storages.resize(entry.volume, wanted)
                host.out.line(f"{entry.key}: grew the replica from {size_text(size)} to {entry.size}")
            elif 0 < size < wanted:
                command = f"pct resize {file.vmid} {entry.key} {entry.size}"
                host.out.warning(f"{entry.key}: the replica has only {size_text(size)}: run '{command}'")
        except (StorageError, ValueError) as err:
            host.out.warning(f"{entry.key}: unable to give the replica the size {entry.size}: {err}")


def _fit_sections(
    host: Host, file: GuestFile, replica: Replica, source: str, tense: str = "was"
) -> Iterator[str]:
    assert file.vmid is not None
    may_lack_disks = read_marks(host.cfs, file.vmid).get(Mark.PARTIAL) == replica.time
    storages, has_snapshots = Storages(host).definitions(), _has_snapshots(host, replica)
    for name, section in [("", file.current), *((name, file[name]) for name in file)]:
        values = section.values
        local = local_entries(values, storages)
        missing = [entry for entry in local if entry.volume not in replica.volumes]
        for entry in missing:
            if name or may_lack_disks or entry.key.startswith("unused"):
                del values[entry.key]
                key = f"{entry.key} of '{name}'" if name else entry.key
                yield f"{key} {tense} removed from the config: '{entry.volume}' is only on node '{source}'"
        taken = values.get("snaptime", "")
        is_copied = has_snapshots and taken.isdecimal() and int(taken) <= replica.time
        is_lost = missing or (not is_copied and any(entry.is_attached for entry in local))
        if is_lost and taken and name and name not in PENDING.values() and not _is_lost(values):
            values["snapstate"] = LOST_SNAPSHOT
            yield f"snapshot '{name}' is not in the replica"


def _is_lost(section: Mapping[str, str]) -> bool:
    return section.get("snapstate") == LOST_SNAPSHOT


def _has_snapshots(host: Host, replica: Replica) -> bool:
    storages = Storages(host)
    try:
        for storage, name in map(parse_volume_id, replica.volumes):
            driver = storages.driver(storage, replica.node)
            if driver.replication_format(driver.parse_name(name)) is None:
                return False
    except StorageError:
        return False
    return True


def _describe(host: Host, vmid: int, replica: Replica, risk: Risk) -> str:
    is_undone = read_marks(host.cfs, vmid).get(Mark.ROLLBACK, -1) >= replica.time
    loss = "it precedes the last rollback" if is_undone else risk.loss_text
    return f"the replica on node '{replica.node}' is of {_moment(replica.time)}: {loss}"


def _moment(seconds: int) -> str:
    return time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(seconds))
