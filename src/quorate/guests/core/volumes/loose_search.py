"""Compares the records of `loose_volumes` with this node's storages. Raises CfsError."""

from __future__ import annotations

import math
from contextlib import suppress
from typing import Final

from quorate.cfs.guest_records.loose_volumes import (
    LooseVolume,
    change_loose,
    loose_ids,
    read_loose,
    volume_key,
)
from quorate.guests.core.replicas.jobs import read_jobs
from quorate.guests.core.replicas.left_disks import forget_left_disks
from quorate.guests.core.volumes.ownership import configured, merged, present_owner
from quorate.node.host import Host
from quorate.storage.names import StorageError, guest_of
from quorate.storage.storages import Storages

_CONTENTS: Final = frozenset(("images", "rootdir"))


def search_loose(host: Host, only: int | None = None, deadline: float = math.inf) -> None:
    """Update the record of one VMID, or all of them until the monotonic ``deadline``.

    The records of a storage that does not respond stay as they are.
    """
    search = _Search(host, only)
    for vmid in sorted(search.found.keys() | search.known.keys()):
        if host.clock.monotonic() < deadline:
            with suppress(FileNotFoundError):  # the guest has just moved
                search.update(vmid)


class _Search:
    """Guests and records are read before the storages, so that what changes meanwhile is left alone."""

    def __init__(self, host: Host, only: int | None) -> None:
        self._host, self._storages = host, Storages(host)
        self._guests = dict(host.cfs.guests_fresh())
        self._replicated = {job.guest for job in read_jobs(host.cfs) if job.target == host.node}
        self.known = {vmid: read_loose(host.cfs, vmid) for vmid in ([only] if only else loose_ids(host.cfs))}
        self.found: dict[int, list[LooseVolume]] = {}
        for name in self._storages.names():
            with suppress(StorageError, OSError):
                self._list(name, only)

    def update(self, vmid: int) -> None:
        cfs, guest = self._host.cfs, self._guests.get(vmid)
        used = configured(cfs, vmid, guest) if guest else set()
        found = self.found.get(vmid, [])
        present = {volume_key(each.volid) for each in found}

        def is_used(each: LooseVolume, *, or_replica: bool = False) -> bool:
            return (
                guest is not None
                and volume_key(each.volid) in used
                and (or_replica or each.is_at(guest.node))
            )

        new = [each for each in found if not is_used(each, or_replica=vmid in self._replicated)]
        here = [each for each in self.known.get(vmid, ()) if each.is_at(self._host.node)]
        missing = {volume_key(each.volid) for each in here} - present
        gone = self._confirm(vmid, missing)
        obsolete = [
            each
            for each in here
            if volume_key(each.volid) in gone
            or (is_used(each) and not (each.needs_attaching or each.is_rescanned))
        ]
        forget_left_disks(
            cfs, vmid, self._host.node, [each.volid for each in here if volume_key(each.volid) in gone]
        )
        if new or obsolete:
            owner = present_owner(cfs, vmid) if new else ""
            new = [LooseVolume(volid=each.volid, node=each.node, guest=owner) for each in new]
            change_loose(
                cfs,
                vmid,
                lambda old: (
                    merged([each for each in old if each not in obsolete], new)
                    if cfs.guests_fresh().get(vmid) == guest
                    else old
                ),
            )

    def _list(self, name: str, only: int | None) -> None:
        storage = self._storages.storage(name)
        if not _CONTENTS.isdisjoint(storage.contents):
            node = "" if storage.shared else self._host.node
            for each in self._storages.driver(name).list_volumes(only):
                vmid = guest_of(volid := str(each["volid"]))
                if each["content"] in _CONTENTS and vmid is not None and only in (None, vmid):
                    self.found.setdefault(vmid, []).append(LooseVolume(volid=volid, node=node))

    def _confirm(self, vmid: int, missing: set[tuple[str, str]]) -> set[tuple[str, str]]:
        """Return those that are really gone: an inactive storage lists nothing either."""
        gone = set()
        for name in {storage for storage, _ in missing}:
            with suppress(StorageError, OSError):
                listed = []
                if (storage := self._storages.definitions().get(name)) is not None:
                    if _CONTENTS.isdisjoint(storage.contents):
                        continue
                    listed = self._storages.volumes(name, vmid=vmid)
                gone |= {key for key in missing if key[0] == name} - {
                    volume_key(str(each["volid"])) for each in listed
                }
        return gone
