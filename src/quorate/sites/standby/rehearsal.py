"""Boots temporary copies of standbys on networks that lead nowhere. The standbys keep receiving."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Any, Final

from quorate.backup.restore_test.boot import BOOT_CHECKS
from quorate.backup.restore_test.capacity import memory_limit
from quorate.backup.restore_test.cleanup import destroy_temporary
from quorate.base.dataclass import dataclass
from quorate.base.errors import QuorateError, raising
from quorate.base.lock import LockTimeoutError, file_lock
from quorate.base.process.watcher import watched
from quorate.base.records import Record
from quorate.base.waiting import wait_until
from quorate.cfs.errors import CfsError
from quorate.cfs.sites import store as records
from quorate.cfs.sites.clearance import RUNTIME
from quorate.config.backup.restore_test import DEFAULT_TIMEOUT
from quorate.config.guest import GuestFile, guest_name
from quorate.config.sites.records import Link
from quorate.guests.core import lifecycle
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.errors import GuestError
from quorate.guests.core.free_ids import reserve_id
from quorate.guests.core.guest import Guest, StartOptions
from quorate.guests.core.sites.runs import excluding_site_runs
from quorate.guests.qemu.write_tracking.bitmaps import store_of
from quorate.guests.workflows.registry import load_guest
from quorate.node.host import Host
from quorate.schema.properties import properties
from quorate.sites.errors import FAILURES, SiteError, one_line
from quorate.sites.kinds.table import KINDS
from quorate.sites.standby import copy as copies, points
from quorate.sites.standby.config import apply_disks, apply_options
from quorate.sites.standby.point_data import check_consent, clone_disk, find_point
from quorate.sites.standby.point_records import Point, read_points
from quorate.sites.start_order import start_groups
from quorate.storage.storages import Storages
from quorate.tasks import TaskInterrupted

FIRST_VMID: Final = 999_900_000
"""Below those of restore tests."""
MAX_HOLD: Final = 7 * 86_400
BRIDGE_PREFIX: Final = "rehearsal"
BETWEEN_RUNS_SECONDS: Final = 15.0
"""How long to wait for a moment without a run, before that run is interrupted."""
_LOCK: Final = f"{RUNTIME}/rehearsal.lock"
_SEALED: Final = {
    "ipv4/conf/{}/rp_filter": "1",
    "ipv4/conf/{}/forwarding": "0",
    "ipv4/conf/{}/arp_ignore": "8",
    "ipv6/conf/{}/disable_ipv6": "1",
}
"""The node drops what a guest sends to it through a bridge without an address."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    vmids: Sequence[int]
    point: int | None = None
    hold: int = 0
    """Seconds for which the copies keep running after their check."""
    timeout: int = DEFAULT_TIMEOUT


def check(host: Host, request: Request) -> dict[int, Link]:
    """Return the guests' links. Raises SiteError, CfsError."""
    guests, links = host.cfs.guests_fresh(), {}
    for vmid in request.vmids:
        if (
            vmid not in guests
            or (link := records.read_link(host.cfs, vmid)) is None
            or link.ownership.may_run
        ):
            raise SiteError(f"guest {vmid} is not a standby: rehearse at the site that receives it")
        if guests[vmid].node != host.node:
            raise SiteError(
                f"the standby {vmid} is on node '{guests[vmid].node}': a rehearsal runs on one node, so"
                " rehearse each node's guests separately"
            )
        if not link.has_copy:
            raise SiteError(f"the first copy of guest {vmid} is not complete: see 'pvesr site status {vmid}'")
        if request.point is not None:
            find_point(host, vmid, link, request.point)
        check_consent(host, vmid, link, request.point)
        links[vmid] = link
    options = (link.described.get("options", {}) for link in links.values())
    needed = sum(
        int(properties(each.get("memory", "512"), "current").get("current", 512)) for each in options
    )
    if needed > (limit := memory_limit(host) * 3 // 2):  # three quarters of what is available
        raise SiteError(
            f"the copies need {needed} MiB of memory, but node '{host.node}' can spare only {limit}: rehearse"
            " fewer guests at a time"
        )
    return links


def rehearse(host: Host, request: Request) -> None:
    """Raises QuorateError unless all copies have booted, and are gone again."""
    with _node_lock(host):
        _clean_up(host)
        with watched(partial(_clean_up, host), handled=QuorateError, log=host.out.line):
            try:
                failed = _Rehearsal(host, request, check(host, request)).run()
            finally:
                _clean_up(host)
    if failed:
        raise SiteError(f"the rehearsal has failed for guest {', '.join(map(str, failed))}")


def clean_up_if_idle(host: Host) -> None:
    """Remove what a rehearsal has left that was killed, or lost its power."""
    if _record(host).path.exists():
        with suppress(LockTimeoutError), file_lock(host.settings.at(_LOCK), 0):
            _clean_up(host)


class _Rehearsal:
    def __init__(self, host: Host, request: Request, links: Mapping[int, Link]) -> None:
        self._host, self._request, self._links = host, request, links
        self._left: dict[str, list[Any]] = {"guests": [], "bridges": [], "points": []}
        self._bridges: dict[tuple[str, str], str] = {}
        self._failed: list[int] = []

    def run(self) -> list[int]:
        host, request, booted = self._host, self._request, []
        chosen, clones = dict[int, Point](), dict[int, Guest]()
        for vmid in self._links:  # first, so that the guests are close to one moment
            with self._checking(vmid):
                chosen[vmid] = self._hold_point(vmid)
        for vmid, point in chosen.items():
            with self._checking(vmid):
                clones[vmid] = self._clone(vmid, point)
        startup = {vmid: chosen[vmid].copy.description.options.get("startup", "") for vmid in clones}
        for group in start_groups(startup):
            for vmid in group:
                with self._checking(vmid):
                    clones[vmid].start(StartOptions(skiplock=True))
            for vmid in (vmid for vmid in group if vmid not in self._failed):
                with self._checking(vmid):
                    evidence = BOOT_CHECKS[clones[vmid].kind].wait_for_boot(clones[vmid], request.timeout)
                    self._note(vmid, "")
                    host.out.line(f"guest {vmid} has booted as guest {clones[vmid].vmid}: {evidence}")
                    booted.append(vmid)
        if request.hold and any(not clone.is_stopped() for clone in clones.values()):
            host.out.line(
                f"the copies keep running for {request.hold} s; stop this task to remove them earlier"
            )
            with suppress(TaskInterrupted):
                host.clock.sleep(request.hold)
        return self._failed

    @contextmanager
    def _checking(self, vmid: int) -> Iterator[None]:
        try:
            yield
        except TaskInterrupted:
            raise
        except FAILURES as err:
            self._host.out.error(f"guest {vmid}: {err}")
            self._failed.append(vmid)
            self._note(vmid, one_line(err))

    def _note(self, vmid: int, error: str) -> None:
        result = {"time": int(self._host.clock.now()), "error": error}
        records.change_link(self._host.cfs, vmid, self._links[vmid].id, partial(replace, rehearsal=result))

    def _hold_point(self, vmid: int) -> Point:
        host, link, request = self._host, self._links[vmid], self._request
        guest, until = load_guest(host, vmid), int(host.clock.now()) + 2 * MAX_HOLD
        self._will_leave("points", [vmid, link.id])
        with _between_runs(host, vmid):
            if request.point is not None:
                return points.change(
                    guest, link.id, find_point(host, vmid, link, request.point), held_until=until
                )
            if (copy := copies.recover(guest.config, store_of(host, vmid), link)[1]) is None:
                raise SiteError("it has received no run since it left this site")
            return points.take(guest, link.id, copy, held_until=until)

    def _clone(self, owner: int, point: Point) -> Guest:
        host, description = self._host, point.copy.description
        if (vmid := reserve_id(host.cfs, FIRST_VMID, FIRST_VMID + 50_000, host.clock)) is None:
            raise SiteError("no VMID is free")
        config, file, volumes = ConfigStore(host, vmid, description.kind), GuestFile("", vmid), {}
        self._will_leave("guests", vmid)
        with config.lock():
            lifecycle.reserve_vmid(config, lifecycle.RESTORE_TEST)
            for number in description.disks:
                volumes[number] = clone_disk(host, owner, point, number, vmid)
                lifecycle.write_placeholder(config, lifecycle.RESTORE_TEST, volumes.values())
            KINDS[description.kind].prepare_copies(host, vmid, volumes.values())
            storage = volumes[min(volumes)].partition(":")[0]
            cloud_init = Storages(host).volume_id(storage, vmid, f"vm-{vmid}-cloudinit", "raw")
            options = {key: self._isolated(key, value) for key, value in description.options.items()}
            isolated = replace(description, options=options)
            apply_disks(file, isolated, volumes, ())
            apply_options(file, isolated, {}, {name: name for name in self._bridges.values()}, cloud_init)
            file.current.values["lock"] = lifecycle.RESTORE_TEST
            config.write(file)
        name = guest_name(description.options) or "no name"
        host.out.line(f"copied guest {owner} ({name}) to {config.label} {vmid}")
        return load_guest(host, vmid)

    def _isolated(self, key: str, value: str) -> str:
        """Each bridge and VLAN of the other site becomes one bridge, so that the guests find each other."""
        if not key.startswith("net") or "bridge" not in (nic := properties(value, "")):
            return value
        if (network := (nic["bridge"], nic.get("tag", ""))) not in self._bridges:
            self._bridges[network] = self._create_bridge()
        kept = {name: text for name, text in nic.items() if name not in ("tag", "trunks", "firewall", "mtu")}
        nic = {**kept, "bridge": self._bridges[network]}
        return ",".join(f"{name}={text}" if name else text for name, text in nic.items())

    def _create_bridge(self) -> str:
        host = self._host
        names = (f"{BRIDGE_PREFIX}{number}" for number in range(1000))
        name = next(name for name in names if not host.settings.at(f"/sys/class/net/{name}").exists())
        self._will_leave("bridges", name)
        host.run(["ip", "link", "add", name, "type", "bridge"])
        for path, value in _SEALED.items():
            if (file := host.settings.at(f"/proc/sys/net/{path.format(name)}")).exists():  # IPv6 may be off
                file.write_text(value)
        host.run(["ip", "link", "set", name, "arp", "off", "alias", BRIDGE_PREFIX, "up"])
        return name

    def _will_leave(self, kind: str, item: object) -> None:
        self._left[kind].append(item)
        _record(self._host).write(self._left)


def _clean_up(host: Host) -> None:
    left: dict[str, list[Any]] | None = _record(host).read(dict, if_corrupt={})
    if left is None:
        return
    for vmid in left.get("guests", ()):
        destroy_temporary(host, vmid)
    for name in left.get("bridges", ()):
        with suppress(FileNotFoundError):  # a reboot has removed it
            if host.settings.at(f"/sys/class/net/{name}/ifalias").read_text().strip() in ("", BRIDGE_PREFIX):
                host.run(["ip", "link", "delete", name])
    for vmid, link_id in left.get("points", ()):
        found, entry = read_points(host.cfs, link_id), host.cfs.guests_fresh().get(vmid)
        if found is not None and entry is not None and entry.node == host.node:
            with _between_runs(host, vmid):
                guest = load_guest(host, vmid)
                for point in (point for point in found.points if point.held_until):
                    points.change(guest, link_id, point, held_until=0)
                points.delete(guest, link_id, lambda _: False)
    _record(host).write(None)


@contextmanager
def _between_runs(host: Host, vmid: int) -> Iterator[None]:
    with ExitStack() as stack:

        def is_free() -> bool:
            with suppress(GuestError):
                stack.enter_context(excluding_site_runs(host, vmid, interrupts=False))
                return True
            return False

        if not wait_until(is_free, BETWEEN_RUNS_SECONDS, 0.05, host.clock):
            stack.enter_context(excluding_site_runs(host, vmid))
        yield


@contextmanager
def _node_lock(host: Host) -> Iterator[None]:
    with ExitStack() as stack:
        try:
            stack.enter_context(file_lock(host.settings.at(_LOCK), 5))
        except LockTimeoutError as err:
            raise SiteError(
                f"node '{host.node}' has a rehearsal running: wait for it, or stop its task"
            ) from err
        with raising(SiteError, CfsError):
            host.cfs.require_quorate()
        yield


def _record(host: Host) -> Record:
    return Record(host.settings.at("/var/lib/pve-manager/site-rehearsal.json"), SiteError, version=1)
