"""The source cluster's half of ``remote-migrate``. Runs on the guest's node; raises QuorateError.

The target's API pairs the clusters for this guest, and takes it over once it has a copy. The guest itself
travels as between any two sites.
"""

from __future__ import annotations

import json
import secrets
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final
from urllib.parse import quote

from quorate.base.dataclass import dataclass
from quorate.base.errors import ClusterError
from quorate.base.settings import API_PORT
from quorate.base.throttle import ProgressTimer
from quorate.base.waiting import wait_until
from quorate.cfs.sites import store
from quorate.cluster.joining.peer import Peer, PeerError
from quorate.config.guest import PENDING, GuestFile, is_true
from quorate.config.sites.ownership import Ownership, Role
from quorate.config.sites.records import Link, Site
from quorate.guests.core.config.api_view import snapshots
from quorate.guests.core.config.store import TOOLS
from quorate.guests.core.guest import Guest
from quorate.guests.core.replicas.entries import entries
from quorate.guests.migration.disks import target_of
from quorate.guests.migration.vm.task import running_state
from quorate.node.host import Host
from quorate.schema.plans import Effect, Kind, Plan, note, sentence
from quorate.schema.properties import properties
from quorate.sites import pairing, protection
from quorate.sites.common_storage import storage_identities
from quorate.sites.connection import MALFORMED
from quorate.sites.description import Description, Disk, describe, nics_of
from quorate.sites.errors import FAILURES, SiteError, one_line
from quorate.sites.invitation import with_port
from quorate.sites.kinds.table import KINDS
from quorate.sites.link.endpoint import key_digest
from quorate.sites.live.offer import owner_blockers, standby_blockers
from quorate.sites.remote import ending, filtering
from quorate.sites.sending.selection import select_disks
from quorate.sites.standby.privileges import has_id_map
from quorate.sites.takeover import MOVE_SECONDS
from quorate.storage.storages import Storages

PATH: Final = "/cluster/sites/incoming"
REQUEST_SECONDS: Final = 25.0
"""Less than an API call may take, since the checks ask the target from within one."""
OUTAGE_SECONDS: Final = 120.0
"""For which the task waits for the target: its API, and the link. Several migrations queue for its locks."""
ENDING_SECONDS: Final = 120.0
POLL_SECONDS: Final = 0.5


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """``storages``, ``bridges``: from `parse_map`. ``token``: the value of the ``Authorization`` header."""

    target_vmid: int
    host: str
    port: int
    token: str
    fingerprint: str | None
    storages: Mapping[str, str]
    bridges: Mapping[str, str]
    may_run: bool
    """A VM moves with its memory, and a container by a restart."""
    deletes: bool
    bwlimit: int = 0
    timeout: int | None = None


class Migration:
    def __init__(self, guest: Guest, request: Request) -> None:
        self._guest, self._host, self._request = guest, guest.config.host, request
        self._peer = _connect(request, REQUEST_SECONDS)
        self._id, self._key = secrets.token_hex(16), secrets.token_hex(16)
        """The ID is that of the link, and of the site at either end."""
        self._moves_live = KINDS[guest.kind].moves_live
        self._path = f"{PATH}/{request.target_vmid}"

    def plan(self) -> Plan:
        """Run the checks of both clusters."""
        vmid, request, file = self._guest.vmid, self._request, self._guest.config.read()
        description = self._describe(file)
        found = [*self._blockers(file, description)]
        if lock := file.current.values.get("lock"):
            found.insert(0, f"guest {vmid} is locked ({lock})")
        if store.read_link(self._host.cfs, vmid, fresh=True) is not None:
            found.append(f"guest {vmid} is linked to another site: see 'pvesr site status {vmid}'")
        if _is_own_cluster(self._host, request):
            found.append(f"{request.host} is a node of this cluster: use '{TOOLS[self._guest.kind]} migrate'")
        blockers = [*protection.old_nodes(self._host), *map(sentence, found)]
        if not blockers:
            theirs = self._call("POST", PATH, self._offer(description), form="plan")
            blockers += _parsed(lambda: [f"At the target: {one_line(each)}" for each in theirs["blockers"]])
        behind = ", ".join(self._behind(file, description))
        effects = [note(f"guest {vmid} arrives without: {behind}", vmid)] if behind else []
        if not self._moves_live and not self._guest.is_stopped():
            effects.append(Effect(Kind.STOP, f"guest {vmid}", f"Container {vmid} is restarted.", vmid))
        if request.deletes:
            text = f"Guest {vmid} is destroyed here, once the target has it."
            effects.append(Effect(Kind.DELETE, f"guest {vmid}", text, vmid))
        steps = [f"Copy guest {vmid} to {request.host}, where it becomes {request.target_vmid}."]
        steps += [] if request.deletes else [f"Keep guest {vmid} here, stopped and locked."]
        return Plan(steps=tuple(steps), effects=tuple(effects), blockers=tuple(blockers))

    def run(self, task: str, destroy: Callable[[], None]) -> None:
        """``task``: the ID of the caller's own."""
        host, vmid, began = self._host, self._guest.vmid, self._host.clock.now()
        site = Site(name=ending.site_name(vmid), id=self._id, migration={"task": task})
        self._peer = _connect(self._request, OUTAGE_SECONDS)
        pairing.add_for_migration(host, self._dialing(site), key=self._key)
        try:
            self._call("POST", PATH, self._offer(self._describe(self._guest.config.read())))
            self._copy(site, began)
            self._check_again()
            self._follow(self._call("PUT", self._path, {}))
        finally:
            if not (has_left := self._end(site)):
                host.out.line(f"guest {vmid} stays in this cluster")
        if not has_left:
            raise SiteError(f"the target reports success, but guest {vmid} has not left")
        host.out.line(f"guest {vmid} is now guest {self._request.target_vmid} at {self._request.host}")
        if not self._request.deletes:
            host.out.line(f"it stays here, stopped and locked; to delete it, unlock and destroy guest {vmid}")
        elif left := self._data_left(file := self._guest.config.read(), self._describe(file)):
            raise SiteError(f"guest {vmid} has moved, but is kept here, since it has got {', '.join(left)}")
        else:
            destroy()

    def _check_again(self) -> None:
        """The guest is not locked during the copy, which can take hours. The handover checks its lock."""
        description = self._describe(file := self._guest.config.read())
        if blockers := [*self._blockers(file, description)]:
            raise SiteError(f"guest {self._guest.vmid} has changed during the copy: {'; '.join(blockers)}")

    def _describe(self, file: GuestFile) -> Description:
        values = file.current.values
        selected = select_disks(Storages(self._host), self._guest.kind, file, self._host.node)
        disks = {
            str(number): Disk(key, 1, volid.partition(":")[0], values[key])
            for number, (key, volid) in enumerate(selected.items())
        }
        return describe(self._guest.kind, file, disks)

    def _blockers(self, file: GuestFile, description: Description) -> Iterator[str]:
        guest, values, vmid = self._guest, file.current.values, self._guest.vmid
        sent = {disk.key for disk in description.disks.values()}
        for entry in (each for each in entries(values) if each.is_attached and each.key not in sent):
            if not entry.volume.startswith("/"):
                yield f"'{entry.key}' would stay behind: remove its option replicate=0, or detach it"
        if has_id_map(description.dropped):
            yield "its 'lxc.idmap' lines would stay behind, so its files would get other owners: use a backup"
        if not guest.is_stopped() and not self._request.may_run:
            option = "--online" if self._moves_live else "--restart"
            yield f"guest {vmid} is running: use {option}"
        elif not guest.is_stopped() and self._moves_live:
            yield from (*owner_blockers(values), *standby_blockers(description.options, description.dropped))
            if running_state(self._host, vmid)[0]:
                yield f"guest {vmid} is paused: resume it first"
        if self._request.deletes and is_true(values.get("protection")):
            yield f"guest {vmid} is protected, so it cannot be deleted here"
        if self._request.deletes and (left := self._data_left(file, description)):
            yield f"--delete would destroy what stays behind ({', '.join(left)}): delete that first"

    def _behind(self, file: GuestFile, description: Description) -> list[str]:
        """List all that the target does not get."""
        pending = [f"the pending change of {key}" for key in self._pending(file) if key != "delete"]
        pending += ["pending removals"] * ("delete" in self._pending(file))
        return [*dict.fromkeys([*description.dropped, *pending, *self._data_left(file, description)])]

    def _data_left(self, file: GuestFile, description: Description) -> list[str]:
        """List the data that destroying the guest would delete, and that is not sent."""
        guest, keys = self._guest, {disk.key for disk in description.disks.values()}
        current = guest.volumes(file.current.values)
        unsent = {*guest.owned_volumes(file)} - {each.volid for each in current if each.key in keys}
        pending = (each for each in guest.volumes(self._pending(file)) if each.volid in unsent)
        return [
            *(each.key for each in current if each.volid in unsent),
            *(f"the pending change of {each.key}" for each in pending),
            *(f"snapshot '{name}'" for name in snapshots(file)),
        ]

    def _pending(self, file: GuestFile) -> Mapping[str, str]:
        return file[name].values if (name := PENDING[self._guest.kind]) in file else {}

    def _offer(self, description: Description) -> dict[str, object]:
        nics = nics_of(description.options).values()
        bridges = {name for nic in nics if (name := properties(nic, "").get("bridge"))}
        storages = {disk.storage for disk in description.disks.values()}
        rules = filtering.enforced_rules(self._host, self._guest.vmid, description.options)
        return {
            "vmid": self._request.target_vmid,
            "link": self._id,
            "key-digest": key_digest(self._key),
            "guest": json.dumps(replace(description, firewall=rules).to_json()),
            "target-storage": _pairs(storages, self._request.storages),
            "target-bridge": _pairs(bridges, self._request.bridges),
            "shared": ",".join(storage_identities(self._host)),
        }

    def _dialing(self, site: Site) -> Site:
        request = self._request
        name = f"[{request.host}]" if ":" in request.host else request.host
        timeout = {} if request.timeout is None else {"timeout": request.timeout}
        return replace(
            site,
            addresses=[with_port(f"{name}:{request.port}")],
            fingerprint=(request.fingerprint or "").replace(":", "").lower(),
            bwlimit=request.bwlimit,
            migration={**site.migration, **timeout},
        )

    def _copy(self, site: Site, began: float) -> None:
        host, vmid = self._host, self._guest.vmid
        if not pairing.await_contact(host, site.name, began, OUTAGE_SECONDS):
            raise SiteError(
                f"the link to {self._request.host} has not come up: see 'journalctl -u pve-sites'"
            )
        owner = Ownership(role=Role.OWNER, epoch=secrets.token_hex(16))
        with store.link_lock(host.cfs, vmid):
            if store.read_link(host.cfs, vmid, fresh=True) is not None:
                raise SiteError(f"guest {vmid} has just been linked to another site")
            link = Link(id=self._id, site=self._id, ownership=owner, phase="active", is_sending=True)
            store.write_link(host.cfs, vmid, link)
        host.out.line(f"copying the disks of guest {vmid}")
        if failures := protection.await_copies(host, [vmid], began, lambda _: None):
            raise SiteError(failures[0])

    def _follow(self, task: object) -> None:
        """Return once the target's task has succeeded."""
        host, timer = self._host, ProgressTimer(clock=self._host.clock)
        node = _parsed(lambda: quote(str(task).split(":")[1], safe=""))
        path, responded = f"/nodes/{node}/tasks/{quote(str(task), safe='')}/status", timer.elapsed()
        host.out.line(f"moving guest {self._guest.vmid}")
        while timer.elapsed() < MOVE_SECONDS:
            host.clock.sleep(POLL_SECONDS)
            try:
                status, responded = self._call("GET", path, {}), timer.elapsed()
            except SiteError:
                if timer.elapsed() - responded > OUTAGE_SECONDS:
                    raise
                continue
            if result := _parsed(lambda: one_line(status.get("exitstatus", ""))):  # noqa: B023 - called at once
                if not result.startswith(("OK", "WARNINGS")):
                    raise SiteError(f"at the target: {result}")
                return
            if timer.is_due():
                host.out.line("waiting for the target")
        raise SiteError("the target has not taken the guest in time")

    def _end(self, site: Site) -> bool:
        """Return whether the guest has left. If that is undecided, ``pve-sites`` ends the pairing later."""
        host, vmid, outcomes = self._host, self._guest.vmid, list[ending.Outcome]()

        def is_decided() -> bool:
            outcomes.append(ending.end_at_source(host, vmid, site))
            return outcomes[-1] is not ending.Outcome.UNDECIDED

        if not wait_until(is_decided, ENDING_SECONDS, POLL_SECONDS, host.clock):
            raise SiteError(
                f"guest {vmid} is still between the clusters: see 'pvesr site status {vmid}' at both"
            )
        has_left = outcomes[-1] is ending.Outcome.LEFT
        try:
            self._call("DELETE", self._path, {"link": self._id, "discard": not has_left})
        except FAILURES as err:
            target = f"guest {self._request.target_vmid} at {self._request.host}"
            host.out.warning(f"unable to clean up at the target ({err}): check {target}")
        return has_left

    def _call(self, method: str, path: str, params: Mapping[str, object], form: str = "json") -> Any:
        target = f"the target {self._request.host}"
        try:
            return self._peer.call(method, path, params, form=form)
        except PeerError as err:
            known = {401: "it does not know the API token", 501: "it runs Proxmox VE, or an older quorate"}
            details = "".join(f"; {key}: {text}" for key, text in err.errors.items())
            raise SiteError(f"{target}: {known.get(err.status) or one_line(f'{err}{details}')}") from err
        except ClusterError as err:
            advice = "give the endpoint the 'fingerprint' that 'pvenode cert info' shows there"
            raise SiteError(f"the certificate of {target} is not trusted: {advice}") from err


def _connect(request: Request, timeout: float) -> Peer:
    peer = Peer(request.host, pin=request.fingerprint, port=request.port, timeout=timeout)
    peer.use_api_token(request.token)
    return peer


def _is_own_cluster(host: Host, request: Request) -> bool:
    """The CA would not tell: a node that was separated keeps it. Another port may lead through a tunnel."""
    try:
        addresses = host.lookup(request.host) if request.port == API_PORT else ()
    except OSError:
        return False  # the request to the target reports it
    return any(
        host.has_address(address) or any(each.ip == address for each in host.cfs.members().nodes.values())
        for address in addresses
    )


def _pairs(names: set[str], mapping: Mapping[str, str]) -> str:
    return ",".join(f"{name}:{target_of(name, mapping)}" for name in sorted(names))


def _parsed(read: Callable[[], Any]) -> Any:
    with suppress(*MALFORMED):
        return read()
    raise SiteError("the target's response is not that of quorate")
