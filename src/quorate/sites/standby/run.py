"""Receives one run of the other site into a standby of this node."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from contextlib import ExitStack
from dataclasses import replace
from functools import partial
from typing import Any

from quorate.cfs.sites import store as records
from quorate.cfs.sites.flushing import flush
from quorate.config.sites import ownership
from quorate.config.sites.records import Link, Site
from quorate.guests.core.guest import Guest
from quorate.guests.core.pool_limits.admission import admission, admit_edit
from quorate.guests.core.replicas.lost_writes import keep_lost_writes
from quorate.guests.core.sites.runs import excluding_site_runs
from quorate.guests.core.volumes.references import check_replicas_unattached
from quorate.guests.migration.vm.waiting import is_waiting
from quorate.guests.qemu.disks import tpm
from quorate.guests.qemu.write_tracking.bitmaps import store_of
from quorate.guests.replication.bitmaps.receiver import Receiver
from quorate.sites.connection import Connection, interruptible
from quorate.sites.description import Description
from quorate.sites.errors import RunInterruptedError, SiteError
from quorate.sites.kinds.table import KINDS
from quorate.sites.live import arrival
from quorate.sites.standby import copy as copies, points
from quorate.sites.standby.config import apply_options
from quorate.sites.standby.copy import Copy
from quorate.sites.standby.privileges import check_privileged
from quorate.sites.standby.requests import Requests
from quorate.sites.standby.storage import free_unneeded, provide_volumes
from quorate.storage.room import require_room_for_writes
from quorate.storage.storages import Storages

Exchange = Callable[[Mapping[str, object] | None, bytes], tuple[dict[str, Any], bytes]]
"""Sends a response unless it is None, and returns the next request."""


class IncomingRun:
    """``epoch``, ``state``, ``description``: from the run's first message, and checked.

    ``announce`` is told each state that the disks get. Methods raise QuorateError.
    """

    def __init__(
        self, guest: Guest, site: Site, link: Link, announce: Callable[[Copy], None], connection: Connection
    ) -> None:
        self._guest, self._site, self._link, self._announce = guest, site, link, announce
        self._host, self._config, self._connection = guest.config.host, guest.config, connection
        self._store = store_of(self._host, guest.vmid)
        self._container = KINDS[guest.kind].replica(self._host, guest.vmid)
        self._is_live, self._created = False, list[str]()

    def receive(
        self,
        epoch: str,
        state: str,
        description: Description,
        exchange: Exchange,
        *,
        is_live: bool,
        rewind: str,
    ) -> None:
        """``is_live``: see `sending.run.Live`. ``rewind``: see `cfs.sites.rewinds`."""
        host, vmid, self._is_live = self._host, self._guest.vmid, is_live
        with excluding_site_runs(host, vmid), ExitStack() as stack:
            clock = self._connection.channel.clock = interruptible(host, vmid)
            current = self._prepare(description, rewind)
            volumes = {number: self._link.volumes()[number] for number in description.disks}
            check_replicas_unattached(host, volumes.values(), vmid)
            if self._container:
                self._container.prepare(self._store, state, volumes.values(), host.out.line)
            receiver = self._receiver()
            stack.callback(receiver.abort)
            sizes = {n: d.size for n, d in description.disks.items() if not (is_live and d.key == tpm.KEY)}
            requests = Requests(receiver, {number: volumes[number] for number in sizes}, sizes)
            response = requests.begin(state)
            coming = Copy(state=state, time=host.clock.now(), description=description, volumes=volumes)
            fields, payload = exchange(response, b"")
            while fields.get("request") != "commit":
                clock.sleep(0)
                with self._connection.parsing():
                    result = requests.handle(fields, payload)
                fields, payload = exchange(*result or (None, b""))
            with self._connection.parsing():
                outcomes = requests.outcomes(fields)
            self._adopt_epoch(epoch)
            copies.write_copy(self._config, self._link, current, coming)
            if self._container:
                self._container.before_change()
            receiver.commit(outcomes)
            if self._container:
                self._container.after_commit(outcomes)
            copies.adopt(self._config, self._link, coming)
            self._announce(coming)

    def _prepare(self, description: Description, rewind: str) -> Copy | None:
        """Check the guest, keep its present state, and give it the volumes; return that state."""
        host, guest, config = self._host, self._guest, self._config
        if not (self._link.is_live and self._link.ownership.role is ownership.Role.ARRIVING):
            arrival.discard(host, guest.vmid)
        self._check_standby()
        self._link, current = copies.recover(config, self._store, self._link)
        self._check_consent(description)
        if current is not None and not self._is_live and self._is_intact(current):
            self._announce(current)
            if rewind:
                points.take_before_rewind(guest, self._site, self._link.id, current, rewind)
            points.take_if_due(guest, self._site, self._link.id, current)
        elif current is not None and not self._is_live and rewind:
            self._keep_singly(current)
        offered = {volid for number, volid in self._link.volumes().items() if number in description.disks}
        if current is not None and not self._is_live:
            copies.note_delivered(self._store, self._link, current, offered)
        if len(offered) < len(self._link.disks):
            needed = offered | points.needed_volumes(guest, self._link.id)
            self._link = free_unneeded(host, config, self._store, self._link, needed)
        with admission(host, guest.vmid):
            if (applied := self._link.described.get("options", {})) != description.options:
                edit = partial(apply_options, new=description, old=applied, bridges={}, cloud_init="none")
                with config.opened(skiplock=True) as file:
                    admit_edit(guest.vmid, guest.kind, file, edit)
            self._link, self._created = provide_volumes(
                host, config, self._store, self._site, self._link, description
            )
        return current

    def _receiver(self) -> Receiver:
        host = self._host
        return Receiver(
            self._store,
            check_sender=self._check_standby,
            log=host.out.line,
            keep=lambda volid: keep_lost_writes(host, volid, int(host.clock.now())),
            check_room=partial(require_room_for_writes, Storages(host).driver),
            empty=self._created,
        )

    def _is_intact(self, copy: Copy) -> bool:
        with self._store.locked():
            return all(self._store.equals(volid, copy.state) for volid in copy.volumes.values())

    def _keep_singly(self, copy: Copy) -> None:
        """Have the run keep each disk as a lost one, since one was altered and they make no point."""
        with (store := self._store).locked():
            # A claim ends the states, so a repeated run makes no second copy
            store.claim([volid for volid, each in store.record.volumes.items() if copy.state in each.states])

    def _adopt_epoch(self, epoch: str) -> None:
        def adopted(old: Link) -> Link:
            if not old.ownership.accepts_runs:
                raise SiteError("it has taken the guest over")
            return replace(old, ownership=ownership.receive(old.ownership, epoch))

        if self._link.ownership.epoch != epoch:
            self._link = records.change_link(self._host.cfs, self._guest.vmid, self._link.id, adopted)
            flush(self._host.cfs)

    def _check_standby(self) -> None:
        cfs, vmid = self._host.cfs, self._guest.vmid
        cfs.require_quorate()
        link = records.read_link(cfs, vmid, fresh=True)
        if link is None or link.id != self._link.id or self._config.owner() != self._host.node:
            raise RunInterruptedError("the standby has just been destroyed or moved")
        if link.ownership.role is ownership.Role.OWNER:
            raise SiteError("it owns the guest")
        if self._is_live and not is_waiting(self._host, vmid):
            raise SiteError("its QEMU has exited")
        is_unused = self._is_live or self._guest.is_stopped()
        if not (link.ownership.accepts_runs and link.phase == "parked" and is_unused):
            raise RunInterruptedError("it has not stopped the guest yet")
        self._link = link

    def _check_consent(self, description: Description) -> None:
        if description.kind != self._guest.kind:
            raise SiteError("the guest has another type there")
        if description.is_privileged:
            check_privileged(self._site, self._link, self._config.read().current.values)
