"""One migration from its checks to its last line in the log (guests 10.3).

A second process watches the one that migrates. If that is killed, the watcher recovers both nodes from the
record on disk.
"""

from __future__ import annotations

import signal
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager, suppress
from dataclasses import replace
from types import FrameType
from typing import Final

from quorate.base.lock import LockTimeoutError, file_lock
from quorate.base.process.watcher import watched
from quorate.base.units import format_duration
from quorate.cfs.errors import CfsError
from quorate.cfs.peers import proxmox_nodes
from quorate.guests.core.bandwidth import allowed_speed
from quorate.guests.core.config.reader import LABELS
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.errors import GuestError
from quorate.guests.core.guest import Guest, MigrationOptions
from quorate.guests.core.managed import find_managed
from quorate.guests.core.replicas.state import await_runs
from quorate.guests.core.task_groups import request_cleanup, working_on
from quorate.guests.migration import disks
from quorate.guests.migration.addresses import Usual, check_connection, target_address
from quorate.guests.migration.cold.peer import runs_proxmox
from quorate.guests.migration.leftovers import discard_outdated
from quorate.guests.migration.outgoing import DECISION_SECONDS, OutgoingMigration, Say
from quorate.guests.migration.preflight import VolumePlan, plan_volumes
from quorate.guests.migration.protocol import MigrationError, Phase, Place, migrate, settle
from quorate.guests.migration.records import Outgoing
from quorate.guests.migration.same_storage import require_same_storage
from quorate.guests.migration.sockets import failing
from quorate.guests.migration.target_check import check_start_on
from quorate.guests.migration.vm.hardware import running_hardware
from quorate.guests.migration.vm.memory import limits
from quorate.guests.migration.vm.preconditions import Situation
from quorate.guests.migration.vm.processors import running_model
from quorate.guests.migration.vm.replica_plan import ReplicaPlan
from quorate.guests.migration.vm.replica_source import ReplicaTransfer, choose_replica
from quorate.guests.migration.vm.source import Here, Journey, There, Way
from quorate.guests.qemu.agent.guest_agent import trims_copied_disks
from quorate.guests.qemu.config.configuration import read_config
from quorate.guests.qemu.confinement.moves import record_departure
from quorate.guests.qemu.disks.tpm_export import allocate_clusters
from quorate.guests.qemu.disks.trim import trim_there
from quorate.guests.qemu.hotplug.live import prepare_migration
from quorate.guests.qemu.qmp.monitor import Monitor
from quorate.guests.qemu.run.run_state import require_sendable
from quorate.guests.qemu.run.running import running_machine, running_mtus
from quorate.guests.qemu.run.runtime import running_pid
from quorate.node.host import Host

LOCK: Final = "/var/lock/pve-manager/pve-migrate-{}"
"""Held by a migration, and by a replication of the same guest."""
LOCK_SECONDS: Final = 10.0
SLICE: Final = 0.5
"""A request to stop is noticed after this at the latest."""

Begin = Callable[[Phase], None]
Supervise = Callable[[OutgoingMigration], AbstractContextManager[None]]


def run(host: Host, vmid: int, wishes: MigrationOptions, begin: Begin, guest: Guest | None = None) -> None:
    """Migrate a VM, and log how it went. Raises MigrationError with the task's last line.

    ``guest``: the VM, to run its replication job; without it a replica on the target is not used.
    """
    with logged(host) as say:
        with supervised(host, vmid, say) as (host, supervise):
            with failing():
                record_departure(host, vmid, read_config(host, vmid).current.values, wishes.mapping.values())
            if runs_cold(ConfigStore(host, vmid, "qemu"), host, wishes, say, begin, supervise, guest):
                return
            journey = _prepare(host, vmid, wishes, say, guest)
            with failing():
                trim = journey.way.plan.mirrored and trims_copied_disks(
                    read_config(host, vmid).current.values
                )
            with supervise(journey):
                _go(journey, begin)
        if trim:
            record = journey.record
            trim_there(host, vmid, record.target, record.address, paused=record.was_paused, log=say)


def runs_cold(
    config: ConfigStore,
    host: Host,
    options: MigrationOptions,
    say: Say,
    begin: Begin,
    supervise: Supervise,
    guest: Guest | None,
) -> bool:
    """Perform a VM's restart migration, or any to Proxmox VE. Return False for all others."""
    to_proxmox = runs_proxmox(host, options.target)
    if to_proxmox or (options.restart and running_pid(host.settings, config.vmid) is not None):
        from quorate.guests.migration.cold import task  # it imports both types of guests

        task.run(config, host, options, say, begin, supervise, to_proxmox=to_proxmox, replicated=guest)
        return True
    return False


def proxmox_blocker(host: Host, vmid: int, target: str) -> str | None:
    """Return why the VM could not move even when stopped, if the target runs Proxmox VE or cannot tell."""
    try:
        if runs_proxmox(host, target):
            from quorate.guests.migration.cold import task

            task.check_for_proxmox(ConfigStore(host, vmid, "qemu"), host, target)
    except MigrationError as err:
        return str(err).splitlines()[0]
    return None


def known_proxmox_blockers(host: Host, vmid: int, kind: str, target: str) -> list[str]:
    """Return what ``target`` would misread, if it is known to run Proxmox VE. Asks no node or storage."""
    if target not in proxmox_nodes(host.cfs):
        return []
    from quorate.guests.migration.cold import task

    try:
        return task.misread_by_proxmox(ConfigStore(host, vmid, kind), host)
    except MigrationError as err:
        return [str(err)]


@contextmanager
def logged(host: Host) -> Iterator[Say]:
    """Yield the function that logs a migration's lines, and end the log with its result and duration."""
    started, say = host.clock.monotonic(), _Log(host).line
    try:
        yield say
    except MigrationError as err:
        for text in str(err).splitlines():
            say(f"ERROR: {text}")
        lasted = format_duration(host.clock.monotonic() - started)
        say(f"ERROR: migration aborted (duration {lasted}): {str(err).splitlines()[-1]}")
        raise MigrationError(f"migration aborted: {str(err).splitlines()[0]}") from err
    say(f"migration finished successfully (duration {format_duration(host.clock.monotonic() - started)})")


@contextmanager
def supervised(host: Host, vmid: int, say: Say) -> Iterator[tuple[Host, Supervise]]:
    """Hold the migration lock, and resolve an earlier migration of the guest first.

    Yields a host whose waits notice a request to stop, and the context in which to run the protocol.
    """
    interrupts = _Interrupts()
    host = replace(host, clock=replace(host.clock, sleep=interrupts.sleeper(host.clock.sleep)))

    def supervise(journey: OutgoingMigration) -> AbstractContextManager[None]:
        interrupts.journey = journey
        return _watched(host, vmid, say)

    await_runs(host, vmid)
    with migration_lock(host, vmid), interrupts.heard():
        try:
            settle_record(host, vmid, say)
            yield host, supervise
        except MigrationError:
            _settle_later(host, vmid)
            raise


def _settle_later(host: Host, vmid: int) -> None:
    """HA acts only on a guest's owner, so nothing else would remove the copy that the source has kept."""
    with suppress(MigrationError, GuestError, CfsError, OSError):
        if (record := Outgoing.load(host.settings, vmid)) and find_managed(host, record.kind, vmid):
            request_cleanup(host.settings, vmid)


def settle_record(
    host: Host, vmid: int, say: Callable[[str], None], patience: float = DECISION_SECONDS
) -> Place | None:
    """Recover both nodes after an interrupted migration of this guest; return None if there was none."""
    discard_outdated(host, vmid)
    record = Outgoing.load(host.settings, vmid)
    if record is None:
        return None
    label = LABELS[record.kind]
    say(f"settling an interrupted migration of {label} {vmid} to node '{record.target}'")
    journey = Journey(host, record, Way(), say, patience)
    if record.receipt:
        from quorate.guests.migration.cold.task import recover

        place = recover(journey)
    elif record.kind == "qemu":
        with closing(There(journey)) as there:
            place = settle(Here(journey), there)
    else:
        from quorate.guests.migration.container.source import ContainerSource, ContainerTarget  # not for VMs

        with closing(ContainerTarget(journey)) as target:
            place = settle(ContainerSource(journey), target)
    where = {Place.TARGET: f"on node '{record.target}'", Place.SOURCE: "on this node"}
    say(f"{label} {vmid} is {where.get(place, 'on neither of the two nodes')}")
    return place


def plan_disks(
    host: Host,
    situation: Situation,
    wishes: MigrationOptions,
    say: Callable[[str], None],
    *,
    may_replicate: bool,
) -> tuple[disks.Plan, VolumePlan, ReplicaPlan | None]:
    """Check the VM's devices and disks, and decide how each disk travels. Changes nothing."""
    running = situation.running
    if running and not wishes.online:
        raise MigrationError("can't migrate running VM without --online")
    if resources := situation.resources:
        if running or not wishes.force:
            raise MigrationError(f"can't migrate VM which uses local devices: {', '.join(resources)}")
        say("migrating VM which uses local devices")
    if blockers := situation.mapping_blockers(wishes.target):
        if running or not wishes.force:
            raise MigrationError(f"can't migrate VM: {'; '.join(blockers)}")
        say(f"the VM will not start on the target: {'; '.join(blockers)}")
    replica = choose_replica(situation, wishes.target, wishes.mapping, say) if may_replicate else None
    plan = situation.plan(with_local_disks=wishes.with_local_disks, replica=replica)
    disks.check(plan.refused)
    lacking = disks.missing(situation.disks, situation.storages, host.node, wishes.target, wishes.mapping)
    disks.check(lacking)
    plan, volumes = plan_volumes(host, situation, plan, wishes.target, wishes.mapping)
    return plan, volumes, replica


def _prepare(
    host: Host, vmid: int, wishes: MigrationOptions, say: Callable[[str], None], guest: Guest | None
) -> Journey:
    """Check all that can be known before anything is changed."""
    usual = Usual.of(host)
    kind, network = wishes.type or usual.type, wishes.network or usual.network
    if wishes.online:
        with failing():
            prepare_migration(host, vmid)
    situation = Situation.of(host, vmid)
    conf, running = situation.file.current.values, situation.running
    plan, volumes, replica = plan_disks(host, situation, wishes, say, may_replicate=guest is not None)
    address = target_address(host, wishes.target, network)
    if network is not None:
        say(f"use dedicated network address for sending migration traffic ({address})")
    check_connection(host, wishes.target, address)
    in_use = [disk.file for disk in situation.disks if running and disk.is_attached]
    require_same_storage(host, wishes.target, address, (disk.file for disk in situation.disks), in_use=in_use)
    if not running:  # otherwise the target's launch checks it, before the guest is affected
        check_start_on(
            ConfigStore(host, vmid, "qemu"), wishes.target, restarts=False, is_mapped=bool(wishes.mapping)
        )
    say(f"starting migration of VM {vmid} to node '{wishes.target}' ({address})")
    for disk in plan.local:
        say(f"found local disk '{disk.file}' ({disk.why})")
    was_paused, machine, kvm, mtus = running_state(host, vmid) if running else (False, None, False, "")
    hardware = running_hardware(host, vmid, machine, mtus) if machine is not None else None
    with failing():
        allocate_clusters(host, vmid)
    record = Outgoing(
        vmid=vmid,
        target=wishes.target,
        address=address,
        running=running,
        was_paused=was_paused,
        local=[disk.file for disk in plan.local],
        with_snapshots=[volid for volid, route in volumes.routes.items() if route.with_snapshots],
    )
    way = Way(
        type=kind,
        plan=plan,
        volumes=volumes,
        mapping=dict(wishes.mapping),
        with_connections=wishes.with_connections,
        limits=limits(conf, allowed_speed(wishes.bwlimit, [], usual.speeds, free=wishes.free)),
        copy_speed=1024
        * allowed_speed(wishes.bwlimit, _speeds(plan, situation, wishes), usual.speeds, free=wishes.free),
        machine=machine,
        processor=running_model(conf, hardware.cpu) if kvm and hardware is not None else None,
        hardware=hardware,
    )
    journey = Journey(host, record, way, say)
    if guest is not None and replica is not None:
        record.replicated = [*replica.selection.volumes]
        record.replica_job, record.replica_method = replica.job.id, replica.selection.method
        journey.replica = ReplicaTransfer(journey, guest, replica, way.copy_speed)
    return journey


def _speeds(plan: disks.Plan, situation: Situation, wishes: MigrationOptions) -> list[dict[str, float]]:
    """Return the bandwidth limits of the source and target storages."""
    sources = {disk.storage for disk in plan.local}
    names = sources | {disks.target_of(name, wishes.mapping) for name in sources}
    found = [situation.storages[name].options.get("bwlimit") for name in sorted(names)]
    return [each if isinstance(each, dict) else {} for each in found]


def running_state(host: Host, vmid: int) -> tuple[bool, str, bool, str]:
    """Return whether the guest is paused, its machine type, whether it runs on KVM, and its MTUs."""
    with failing(), Monitor(host.settings, vmid) as monitor:
        state = monitor.execute("query-status")["status"]
        require_sendable(vmid, state)
        if reasons := monitor.execute("query-migrate").get("blocked-reasons"):
            hint = " (remove 'clipboard=vnc' from 'vga')" if "vdagent" in str(reasons) else ""
            raise MigrationError(
                f"QEMU cannot migrate VM {vmid} while it runs: {'; '.join(reasons)}{hint}."
                " Shut it down and migrate it offline"
            )
        machine = running_machine(host, vmid, monitor)
        kvm = monitor.execute("query-kvm")["enabled"]
        return state != "running", machine, bool(kvm), running_mtus(machine, monitor)


def _go(journey: Journey, begin: Begin) -> None:
    here, there = Here(journey), There(journey)
    try:
        migrate(here, there, running=journey.record.running, begin=begin)
    finally:
        here.close()  # the recovery needs the monitor
        there.close()
        if journey.replica is not None:
            journey.replica.close()


@contextmanager
def migration_lock(host: Host, vmid: int) -> Iterator[None]:
    with working_on(host, vmid, MigrationError), ExitStack() as stack:
        try:
            stack.enter_context(
                file_lock(host.settings.at(LOCK.format(vmid)), LOCK_SECONDS, clock=host.clock)
            )
        except LockTimeoutError as err:
            raise MigrationError(
                f"another migration or replication of guest {vmid} is under way: {err}"
            ) from err
        yield


def _watched(host: Host, vmid: int, say: Callable[[str], None]) -> AbstractContextManager[None]:
    """Have a second process recover the migration if this one is killed or fails unexpectedly."""
    return watched(lambda: settle_record(host, vmid, say), handled=MigrationError, log=say)


class _Interrupts:
    """Stop requests, which take effect during waits until it is too late to cancel."""

    def __init__(self) -> None:
        self.journey: OutgoingMigration | None = None
        self._came = False

    @contextmanager
    def heard(self) -> Iterator[None]:
        def came(number: int, frame: FrameType | None) -> None:
            self._came = True

        before = {number: signal.signal(number, came) for number in (signal.SIGTERM, signal.SIGINT)}
        try:
            yield
        finally:
            for number, handler in before.items():
                signal.signal(number, handler)

    def sleeper(self, sleep: Callable[[float], None]) -> Callable[[float], None]:
        def patient(seconds: float) -> None:
            self._check()
            while seconds > 0:
                sleep(min(seconds, SLICE))
                self._check()
                seconds -= SLICE

        return patient

    def _check(self) -> None:
        if self._came and not (self.journey is not None and self.journey.shielded):
            self._came = False
            raise MigrationError("interrupted by signal")


class _Log:
    """Logs lines with a timestamp prefix, as the original does."""

    def __init__(self, host: Host) -> None:
        self._host = host

    def line(self, text: str) -> None:
        now = time.strftime("%Y-%m-%d %H:%M:%S", time.localtime(self._host.clock.now()))
        for part in text.splitlines():
            self._host.out.line(f"{now} {part}")
