"""Sends one state of a guest of this node to the other site.

The run holds neither the guest's migration lock nor the view of the cluster's own replication, so a slow link
delays nothing else. Whatever needs the guest interrupts the run.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from typing import Final, NamedTuple

from quorate.base.dataclass import dataclass
from quorate.base.throttle import ProgressTimer
from quorate.cfs.sites import rewinds, store as records
from quorate.cfs.sites.flushing import flush
from quorate.config.guest import GuestFile
from quorate.config.lines import decode
from quorate.config.sites import ownership
from quorate.config.sites.records import JOB, MIGRATING, Link, Site
from quorate.guests.core.errors import GuestError
from quorate.guests.core.guest import Guest
from quorate.guests.core.replicas.entries import entries
from quorate.guests.core.replicas.errors import BusyError
from quorate.guests.core.sites.runs import excluding_site_runs
from quorate.guests.core.task_groups import working_on
from quorate.guests.qemu.disks import tpm
from quorate.guests.qemu.write_tracking.bitmaps import store_of
from quorate.guests.replication.bitmaps import sender
from quorate.guests.replication.bitmaps.method import new_state
from quorate.guests.workflows.registry import load_guest
from quorate.node.host import Host
from quorate.sites import messages
from quorate.sites.connection import RUN_SILENCE, Connection, interruptible
from quorate.sites.description import Description, Disk, describe
from quorate.sites.errors import RunInterruptedError
from quorate.sites.kinds.interface import Reading
from quorate.sites.kinds.table import KINDS
from quorate.sites.link.sockets import open_stream
from quorate.sites.remote.filtering import enforced_rules
from quorate.sites.sending import verification
from quorate.sites.sending.blocks import BlockTarget
from quorate.sites.sending.selection import number_disks, select_disks
from quorate.sites.sending.target import SiteTarget
from quorate.sites.standby.storage import claim_shared
from quorate.storage.storages import Storages

HARMLESS_LOCKS: Final = (None, "backup", "suspended")
PROGRESS_SECONDS: Final = 2.0
CONFIG_LOCK_SECONDS: Final = 3.0
ATTEMPTS: Final = 10
RETRY_SECONDS: Final = 1.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Sent:
    state: str
    time: float
    """The guest had the state no earlier."""
    description: Description
    sizes: Mapping[str, int]
    written: int
    """Bytes of data, before compression."""
    freeze: float
    """Seconds for which a container was frozen."""
    repaired: int
    """Bytes that differed although no write to them was known."""


class Live(NamedTuple):
    """A run while the standby's QEMU waits. It leaves the TPM's state out, which travels with the memory."""

    silence: float
    """Seconds after which it fails."""
    is_paused: bool


class _Prepared(NamedTuple):
    link: Link
    selected: dict[str, str]
    sizes: dict[str, int]
    description: Description
    live: Live | None


def send_guest(
    host: Host,
    vmid: int,
    site: Site,
    link: Link,
    *,
    verified_slice: int | None = None,
    progress: Callable[[int], None] = lambda _: None,
    live: Live | None = None,
) -> Sent:
    """Return once the other site has committed the state. ``progress`` is told the bytes sent so far.

    Raises QuorateError or OSError: RunInterruptedError and BusyError only mean "try again".
    """
    with working_on(host, vmid, BusyError), _exclusively(host, vmid):
        host = replace(host, clock=interruptible(host, vmid))
        with closing(open_stream(host, site.name)) as stream:
            guest = load_guest(host, vmid)
            connection = Connection(stream, site.name, host.clock, live.silence if live else RUN_SILENCE)
            return _Run(guest, _prepare(guest, link, live), connection, verified_slice, progress).send()


def send_patiently(host: Host, vmid: int, site: Site, link: Link, live: Live | None = None) -> Sent:
    """As `send_guest`, but repeat a run that other work has interrupted."""
    for _ in range(ATTEMPTS - 1):
        try:
            return send_guest(host, vmid, site, link, live=live)
        except (BusyError, RunInterruptedError):
            host.clock.sleep(RETRY_SECONDS)
    return send_guest(host, vmid, site, link, live=live)


def describe_guest(guest: Guest, file: GuestFile, link: Link, selected: Mapping[str, str]) -> Description:
    """Describe the guest with the ``selected`` volumes, as far as the link has numbers for them."""
    values, disks = file.current.values, {}
    for number, (key, volid, size) in link.disks.items():
        if selected.get(key) == volid:
            disks[number] = Disk(key, size, volid.partition(":")[0], values[key])
    firewall = ""
    with suppress(FileNotFoundError):
        firewall = decode(guest.config.host.cfs.read(f"firewall/{guest.vmid}.fw"))
    return replace(
        describe(guest.kind, file, disks),
        firewall=firewall,
        is_filtered=bool(firewall and enforced_rules(guest.config.host, guest.vmid, values)),
        is_running=not guest.is_stopped(),
    )


class _Run:
    """Also the `sender.Source`, which adds its checks to the cut of the guest's own."""

    def __init__(
        self,
        guest: Guest,
        prepared: _Prepared,
        connection: Connection,
        verified_slice: int | None,
        progress: Callable[[int], None],
    ) -> None:
        self._guest, self._host, self._prepared = guest, guest.config.host, prepared
        self._slice, self._progress = verified_slice, progress
        self._timer = ProgressTimer(PROGRESS_SECONDS, self._host.clock)
        link, self._time, self._repaired, self._freezes = prepared.link, 0.0, 0, list[float]()
        self._rewind = rewinds.read_rewind(self._host.cfs, guest.vmid)
        opening = {
            "link": link.id,
            "epoch": link.ownership.epoch,
            "report": messages.encode(ownership.report(link.ownership)),
            "guest": prepared.description.to_json(),
            "live": prepared.live is not None,
            **({"rewind": self._rewind} if self._rewind else {}),
        }
        numbers = {link.volumes()[number]: number for number in prepared.description.disks}
        self._target = SiteTarget(connection, opening, numbers)
        self._blocks, self._source = BlockTarget(self._target), self._open_source()

    def send(self) -> Sent:
        host, guest, state = self._host, self._guest, new_state(JOB)
        origins = KINDS[guest.kind].origins(host, guest.vmid)
        sender.replicate(self, self._blocks, state, log=self._log, origins=origins)
        if self._rewind:
            rewinds.forget_rewind(host.cfs, guest.vmid)
        if not (link := self._prepared.link).has_copy:
            records.change_link(host.cfs, guest.vmid, link.id, lambda old: replace(old, has_copy=True))
        return Sent(
            state=state,
            time=self._time,
            description=self._prepared.description,
            sizes=self._prepared.sizes,
            written=self._target.written,
            freeze=sum(self._freezes),
            repaired=self._repaired,
        )

    def sizes(self) -> Mapping[str, int]:
        if (sizes := self._source.sizes()) != self._prepared.sizes:
            raise BusyError("a disk has just been resized")
        return sizes

    def states(self, volid: str) -> Collection[str]:
        return self._source.states(volid)

    def prune(self, keep: Callable[[str, str], bool]) -> None:
        self._source.prune(keep)

    @contextmanager
    def cut(self, state: str) -> Iterator[Mapping[str, sender.View]]:
        self._time = self._host.clock.now()
        with self._source.cut(state) as views:
            if self._select(self._guest.config.read()) != self._prepared.selected:
                raise BusyError("a disk has just been added or removed")
            if self._slice is not None:
                volid, ranges = verification.locate(self._prepared.sizes, self._slice)
                theirs = self._target.states[volid]
                view, self._repaired = verification.verify(views[volid], self._blocks, theirs, volid, ranges)
                views = {**views, volid: view}
            yield views

    def _open_source(self) -> sender.Source:
        sizes = self._prepared.sizes
        reading = Reading(
            vmid=self._guest.vmid,
            volumes=tuple(sorted(sizes)),
            select=lambda file: tuple(sorted(self._select(file).values())),
            is_paused=self._prepared.live is not None and self._prepared.live.is_paused,
            target_states=(lambda: self._target.states) if self._slice is None else None,
            distrusts=self._slice is not None and not self._slice % verification.len_slices(sizes),
            log=self._log,
            progress=self._report,
            note_freeze=self._freezes.append,
        )
        return KINDS[self._guest.kind].source(self._host, reading)

    def _select(self, file: GuestFile) -> dict[str, str]:
        return select_disks(Storages(self._host), self._guest.kind, file, self._host.node)

    def _report(self, _length: int) -> None:
        self._host.clock.sleep(0)  # where an interruption is noticed
        if self._timer.is_due():
            self._progress(self._target.written)
            self._target.ping()

    def _log(self, text: str) -> None:
        self._host.out.line(f"guest {self._guest.vmid}: {text}")


def _prepare(guest: Guest, link: Link, live: Live | None) -> _Prepared:
    host, vmid = guest.config.host, guest.vmid
    with _settled_config(guest, link) as file:
        selected = select_disks(Storages(host), guest.kind, file, host.node)
        claim_shared(host, vmid, selected.values())
    KINDS[guest.kind].provide(host, file, selected.values())
    with (store := store_of(host, vmid)).locked():
        sizes = {volid: store.size(volid) for volid in selected.values()}
    named = {entry.volume for entry in entries(file.current.values)}

    def prepared(old: Link) -> Link:
        if old.ownership.role is not ownership.Role.OWNER or not old.is_sending:
            raise RunInterruptedError("the guest is no longer sent")
        disks = number_disks(old.disks, selected, sizes, named)
        return replace(old, ownership=ownership.disclose(old.ownership), disks=disks)

    if prepared(link := records.read_link(host.cfs, vmid, fresh=True) or link) != link:
        link = records.change_link(host.cfs, vmid, link.id, prepared)
        flush(host.cfs)
    if live is not None:
        sizes.pop(selected.get(tpm.KEY, ""), None)
    return _Prepared(link, selected, sizes, describe_guest(guest, file, link, selected), live)


@contextmanager
def _settled_config(guest: Guest, link: Link) -> Iterator[GuestFile]:
    guest.config.host.cfs.require_quorate()
    is_locked = False
    try:
        with guest.config.lock(CONFIG_LOCK_SECONDS):
            file, is_locked = guest.config.read(), True
            lock = file.current.values.get("lock")
            if lock not in HARMLESS_LOCKS and (lock, link.phase) != ("migrate", MIGRATING):
                raise BusyError(f"the guest is locked ({lock})")
            yield file
    except GuestError as err:
        if is_locked:
            raise
        raise BusyError("another task of the guest is running, or it has left this node") from err


@contextmanager
def _exclusively(host: Host, vmid: int) -> Iterator[None]:
    is_locked = False
    try:
        with excluding_site_runs(host, vmid, interrupts=False):
            is_locked = True
            yield
    except GuestError as err:
        if is_locked:
            raise
        raise BusyError(str(err)) from err
