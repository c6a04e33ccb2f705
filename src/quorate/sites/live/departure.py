"""The owner's half of a live move. The guest's QEMU stays, paused, until the other site has confirmed it.

    lock - start the standby's QEMU - memory, and runs - pause - last run - rest of the memory - RELEASE
    `------------------------ failed: the guest continues here -----------------------------'

Functions run on the guest's node, and raise QuorateError or OSError.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from typing import Final

from quorate.base.clock import Clock
from quorate.base.errors import QuorateError
from quorate.cfs.sites import store as records
from quorate.cfs.sites.status import read_statuses
from quorate.config.sites import ownership
from quorate.config.sites.records import MIGRATING, Link, Site
from quorate.guests.core.guest import Guest
from quorate.guests.core.managed import announce_use
from quorate.guests.core.replicas.errors import BusyError
from quorate.guests.core.replicas.state import await_runs
from quorate.guests.migration.vm import memory, transfer
from quorate.guests.migration.vm.hardware import running_hardware
from quorate.guests.migration.vm.processors import own_flags, running_model
from quorate.guests.migration.vm.replica_source import RUN_INTERVAL
from quorate.guests.migration.vm.task import migration_lock, running_state
from quorate.guests.qemu.config.drives import DISKS, Drive
from quorate.guests.qemu.hotplug.live import prepare_migration
from quorate.guests.qemu.qmp.kept_monitor import KeptMonitor
from quorate.guests.qemu.qmp.monitor import Monitor, state_of
from quorate.guests.qemu.run.termination import after_exit, end_process
from quorate.guests.qemu.write_tracking.bitmaps import store_of
from quorate.node.host import Host
from quorate.sites import exchange
from quorate.sites.connection import Connection
from quorate.sites.errors import RunInterruptedError, SiteError
from quorate.sites.link.sockets import open_stream
from quorate.sites.live.memory_stream import FD_NAME, SILENCE, MemorySender
from quorate.sites.live.offer import Offer, owner_blockers, parse_names
from quorate.sites.sending.run import Live, Sent, send_guest, send_patiently
from quorate.sites.standby.copy import write_copy

LOCK: Final = "migrate"
LAUNCH_SECONDS: Final = 600.0
"""For the other site to start its QEMU."""
MAX_PAUSE: Final = 30.0
"""Seconds that the last run may take, for which the guest is paused."""
DOWNTIME: Final = "0.3"
"""The default of ``migrate_downtime`` between sites. A busy guest does not converge to 0.1 s on a WAN."""


def move(guest: Guest, site: Site, link: Link, release: Callable[[Sent], Link]) -> None:
    """Send the running guest, and call ``release`` once the other site has all of it."""
    host, vmid = guest.config.host, guest.vmid
    await_runs(host, vmid)
    with migration_lock(host, vmid):
        prepare_migration(host, vmid)
        link, conf = _lock(guest, link)
        offer, limits = _offer(host, vmid, conf)
        send_patiently(host, vmid, site, link)  # the standby's QEMU starts from this config
        with closing(open_stream(host, site.name)) as stream:
            connection, runs = (
                Connection(stream, site.name, host.clock, LAUNCH_SECONDS),
                _Runs(guest, site, link),
            )
            connection.send({"request": "migrate", "link": link.id, "offer": offer.to_json()})
            with connection.parsing():
                capabilities = parse_names(connection.receive()[0]["capabilities"])
            with _continuing_on_failure(host, vmid), MemorySender(stream, connection, host.clock) as sender:
                _send_memory(host, vmid, sender, limits, capabilities, runs)
            assert runs.last is not None
            released = {vmid: release(runs.last)}
            grant = exchange.Teller(host).entries(released, read_statuses(host.cfs, host.clock.now()))
            with suppress(SiteError):  # the regular exchanges repeat it
                connection.send({"guests": grant})


def stay(guest: Guest, link: Link) -> None:
    """Undo `move` for a guest that is this site's again. Repeatable."""
    host = guest.config.host
    if not guest.is_stopped() and state_of(host.settings, guest.vmid) == "shutdown":
        _end(guest)
    elif not guest.is_stopped():
        announce_use(host, guest.kind, guest.vmid)
        _continue(host, guest.vmid)
    write_copy(guest.config, link, None)
    guest.config.remove_lock(LOCK)


def leave(guest: Guest, link: Link) -> None:
    """Stop the QEMU of a guest that now runs at the other site, and save its bitmaps. Repeatable."""
    host, vmid = guest.config.host, guest.vmid
    _end(guest)
    if link.ownership.role is ownership.Role.STANDBY:  # it was released, so no write is only here
        with (store := store_of(host, vmid)).locked() as record:
            sent = record.volumes.keys() & link.volumes().values()
            store.update({volid: replace(record.volumes[volid], written=False) for volid in sent})


class _Runs:
    """The `transfer.Replica`."""

    def __init__(self, guest: Guest, site: Site, link: Link) -> None:
        self._host, self._vmid, self._site, self._link = guest.config.host, guest.vmid, site, link
        self._due = self._host.clock.monotonic() + RUN_INTERVAL
        self.last: Sent | None = None

    def keep_up(self) -> None:
        if self._host.clock.monotonic() >= self._due:
            link = records.read_link(self._host.cfs, self._vmid)
            if link is None or link.ownership.request != self._link.ownership.request or not link.is_sending:
                raise SiteError("the move was withdrawn")
            with suppress(BusyError, RunInterruptedError):  # the next run catches up
                send_guest(self._host, self._vmid, self._site, link, live=Live(SILENCE, is_paused=False))
            self._due = self._host.clock.monotonic() + RUN_INTERVAL

    def finish(self) -> None:
        host = replace(self._host, clock=_limited(self._host.clock))
        self.last = send_patiently(host, self._vmid, self._site, self._link, Live(SILENCE, is_paused=True))


def _end(guest: Guest) -> None:
    with guest.config.lock():
        end_process(guest.config.host, guest.vmid)
        after_exit(guest.config.host, guest.vmid)


def _limited(clock: Clock) -> Clock:
    """Return a clock whose ``sleep`` raises SiteError once, after `MAX_PAUSE`."""
    deadlines = [clock.monotonic() + MAX_PAUSE]

    def sleep(seconds: float) -> None:
        if deadlines and clock.monotonic() > deadlines[0]:
            deadlines.clear()
            raise SiteError(f"its last writes would pause it for more than {MAX_PAUSE:g} s: try again later")
        clock.sleep(seconds)

    return replace(clock, sleep=sleep)


def _lock(guest: Guest, link: Link) -> tuple[Link, dict[str, str]]:
    def migrating(old: Link) -> Link:
        if old.ownership.request != link.ownership.request:
            raise SiteError("the other site has withdrawn its request")
        return replace(old, phase=MIGRATING, should_start=True, problem="")

    with guest.config.opened() as file:
        conf = dict(file.current.values)
        if blockers := [*owner_blockers(conf)]:
            raise SiteError("; ".join(blockers))
        if running_state(guest.config.host, guest.vmid)[0]:  # before `stay` could resume it
            raise SiteError("it is paused: resume it first")
        changed = records.change_link(guest.config.host.cfs, guest.vmid, link.id, migrating)
        file.current.values["lock"] = LOCK
        guest.config.write(file)
    return changed, conf


def _offer(host: Host, vmid: int, conf: Mapping[str, str]) -> tuple[Offer, memory.Limits]:
    _, machine, kvm, mtus = running_state(host, vmid)
    hardware = running_hardware(host, vmid, machine, mtus)
    limits = replace(memory.limits({"migrate_downtime": DOWNTIME, **conf}, None), has_one_connection=True)
    with Monitor(host.settings, vmid) as monitor:
        capabilities = transfer.offered_capabilities(monitor, limits)
        images = {each["device"].removeprefix("drive-"): each for each in monitor.execute("query-block")}
    sizes = {
        key: images[key]["inserted"]["image"]["virtual-size"]
        for key in images.keys() & conf.keys() & {*DISKS}
        if not Drive.parse(conf[key]).is_cdrom
    }
    model, flags = running_model(conf, hardware.cpu) if kvm else "", sorted(own_flags(host))
    return Offer(hardware=hardware, model=model, flags=flags, capabilities=capabilities, sizes=sizes), limits


def _send_memory(
    host: Host, vmid: int, sender: MemorySender, limits: memory.Limits, capabilities: list[str], runs: _Runs
) -> None:
    with ExitStack() as stack:
        monitor = stack.enter_context(closing(KeptMonitor(host, vmid)))
        with sender.qemu_end:
            monitor.open().pass_fd(FD_NAME, sender.qemu_end.fileno())
        stack.callback(sender.check)  # it knows why QEMU's stream has failed
        transfer.send_memory(
            monitor,
            f"fd:{FD_NAME}",
            limits,
            target=capabilities,
            tls=None,
            mirrored=(),
            check=sender.check,
            say=lambda text: host.out.line(f"guest {vmid}: {text}"),
            clock=host.clock,
            replica=runs,
        )
    sender.finish()


@contextmanager
def _continuing_on_failure(host: Host, vmid: int) -> Iterator[None]:
    """Nothing was released, so the guest need not wait for /etc/pve, or for a service that is stopping."""

    def undo() -> None:
        with suppress(QuorateError):  # `stay` repeats it
            _continue(host, vmid)

    with ExitStack() as stack:
        stack.callback(undo)
        yield
        stack.pop_all()


def _continue(host: Host, vmid: int) -> None:
    with closing(KeptMonitor(host, vmid)) as monitor:
        transfer.cancel(monitor)
        transfer.wait_until_cancelled(monitor, host.clock)
        transfer.proceed(monitor, host.clock)
