"""Sends a running guest's disks and memory to the target: commands to QEMU, which moves the bytes itself."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Any, Final, Protocol

from quorate.base.clock import Clock
from quorate.base.errors import raising
from quorate.base.units import render_bytes
from quorate.base.waiting import wait_until
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.migration.sockets import failing
from quorate.guests.migration.vm.memory import (
    MIN_PARALLEL_SPEED,
    MIN_PARALLEL_SPEED_QEMU_7,
    STALL_SECONDS,
    Limits,
    Progress,
    capabilities,
    has_time,
    parameters,
    summary,
)
from quorate.guests.qemu.disks import block_jobs
from quorate.guests.qemu.disks.block_jobs import BlockJobError, BlockJobs, device_of, disconnect_targets
from quorate.guests.qemu.disks.mirror_target import nbd_target
from quorate.guests.qemu.qmp.kept_monitor import KeptMonitor
from quorate.guests.qemu.qmp.monitor import Monitor, MonitorError, MonitorTimeoutError, RefusedError
from quorate.guests.qemu.write_tracking.backup_bitmaps import BackupBitmaps

POLL_SECONDS: Final = 0.02
EVENT_SECONDS: Final = 0.1
"""Between polls near the end of the transfer. QEMU's events end the wait, so this adds no downtime."""
REST_SECONDS: Final = 0.5
"""Between polls earlier in the transfer."""
REPORT_SECONDS: Final = block_jobs.REPORT_SECONDS
CANCEL_SECONDS: Final = 60.0
UNBLOCK_SECONDS: Final = 5.0
"""A QEMU that takes longer to accept a cancellation is blocked writing to the target."""

ENDED: Final = (None, "none", "completed", "failed", "cancelled")

Say = Callable[[str], None]


class Replica(Protocol):
    """Disks that are sent by replication runs. These need the monitor, so it is closed first."""

    def keep_up(self) -> None:
        """Called now and then while the end of the transfer is far away."""

    def finish(self) -> None:
        """Called once the guest is paused, before the switch-over."""


def mirror(
    monitor: KeptMonitor,
    keys: Iterable[str],
    socket: str | tuple[str, int],
    *,
    speed: int,
    say: Say,
    clock: Clock,
    tls: Mapping[str, str] | None = None,
    check: Callable[[], None] = lambda: None,
    sizes: Mapping[str, int] | None = None,
) -> None:
    """Copy disks to the target's new volumes, one after the other; all stay in sync from then on.

    ``socket``: of the target's NBD server, a path or an address and port. ``tls``: the client's options.
    ``check`` raises when the target is gone. ``sizes``: by key, of exports that are larger than the disk.
    Raises MigrationError.
    """
    if isinstance(socket, str):
        server, uri = {"type": "unix", "path": socket}, f"nbd:unix:{socket}"
    else:
        server = {"type": "inet", "host": socket[0], "port": str(socket[1])}
        uri = f"nbd:{socket[0]}:{socket[1]}"
    jobs = BlockJobs(monitor, clock, say)
    with failing():
        for key in keys:
            say(f"{key}: start migration to {uri}:exportname={device_of(key)}{' (TLS)' if tls else ''}")
            target = nbd_target(server, device_of(key), tls, (sizes or {}).get(key))
            jobs.mirror(key, target, speed=speed)
            jobs.wait_ready(check)
    say("all 'mirror' jobs are ready")


def offered_capabilities(monitor: Monitor, limit: Limits) -> list[str]:
    """Return the capabilities from which the target may choose."""
    known = [each["capability"] for each in monitor.execute("query-migrate-capabilities")]
    return known if _is_parallel(monitor, limit) else [name for name in known if name != "multifd"]


def _is_parallel(monitor: Monitor | KeptMonitor, limit: Limits) -> bool:
    if limit.has_one_connection:
        return False
    if not limit.speed or limit.speed >= MIN_PARALLEL_SPEED:
        return True
    return limit.speed >= MIN_PARALLEL_SPEED_QEMU_7 and monitor.execute("query-version")["qemu"]["major"] < 8


def send_memory(
    monitor: KeptMonitor,
    uri: str,
    limit: Limits,
    *,
    target: Iterable[str],
    tls: str | None,
    mirrored: Iterable[str],
    check: Callable[[], None],
    say: Say,
    clock: Clock,
    replica: Replica | None = None,
    with_bitmaps: bool = False,
    site_bitmaps: Mapping[str, Collection[str]] | None = None,
) -> None:
    """Send the memory; return once all has arrived and the guest is paused here.

    ``target``: its QEMU's capabilities. ``check`` raises when the target is gone: QEMU's own connection would
    wait for minutes.
    """
    known = [each["capability"] for each in monitor.execute("query-migrate-capabilities")]
    say("set migration capabilities")
    devices = [device_of(key) for key in mirrored]
    mapping = BackupBitmaps(monitor).migration_mapping(site_bitmaps or {}) if with_bitmaps else []
    chosen = capabilities(
        known,
        [*target],
        with_mirrors=bool(devices) or replica is not None,
        parallel=_is_parallel(monitor, limit),
        with_bitmaps=bool(mapping),
    )
    if mapping:
        say("the dirty bitmaps for incremental backups and other sites move along")
        monitor.execute("migrate-set-parameters", {"block-bitmap-mapping": mapping})
    monitor.execute("migrate-set-capabilities", {"capabilities": chosen})
    if limit.speed:
        say(f"migration speed limit: {render_bytes(limit.speed)}/s")
    say(f"migration downtime limit: {limit.downtime * 1000:.0f} ms")
    say("set migration parameters")
    monitor.execute("migrate-set-parameters", parameters(limit, tls=tls))
    if not monitor.execute("query-kvm")["enabled"] and monitor.execute("query-status")["running"]:
        say("VM uses software emulation - pausing it during RAM migration")
        monitor.execute("stop")
    say(f"start migrate command to {uri}")
    started = clock.monotonic()
    monitor.execute("migrate", {"uri": uri})
    with raising(MigrationError, BlockJobError):
        jobs = BlockJobs(monitor, clock, say, devices)
        answer = _follow(monitor, jobs, check, say, clock, replica, has_mirrors=bool(devices))
    for line in summary(answer, clock.monotonic() - started):
        say(line)
    say("migration status: completed")


def _follow(
    monitor: KeptMonitor,
    jobs: BlockJobs,
    check: Callable[[], None],
    say: Say,
    clock: Clock,
    replica: Replica | None = None,
    *,
    has_mirrors: bool = False,
) -> Mapping[str, Any]:
    progress, continued = Progress(started=clock.monotonic()), False
    while True:
        # QEMU does not respond while it pauses the guest and flushes its disks and their copies.
        answer: Mapping[str, Any] = monitor.execute("query-migrate", seconds=block_jobs.STALL_SECONDS)
        status = answer.get("status")
        if status == "completed":
            if replica is not None and not continued:
                raise MigrationError("QEMU did not wait for the last changes of the replicated disks")
            # QEMU announces the status a moment before it has calculated the times.
            return monitor.execute("query-migrate") if answer.get("total-time") == 0 else answer
        if status in ("failed", "cancelled", None):
            reason = f" - {answer['error-desc']}" if "error-desc" in answer else ""
            raise MigrationError(f"migration status error: {status}{reason}")
        if status == "pre-switchover" and not continued:  # the status lags behind the command
            continued = True
            jobs.finish()
            jobs.release()
            if replica is not None:
                monitor.close()
                replica.finish()
            monitor.execute("migrate-continue", {"state": "pre-switchover"})
        jobs.poll()
        if line := progress.look(answer, clock.monotonic()):
            say(line)
        if progress.is_hopeless(answer):
            raise MigrationError(
                "the guest writes to its memory faster than the network carries it, even with its processors"
                " slowed down to the utmost: stopped, it runs on here. Try again when it is less busy, over a"
                " faster network ('migration_network'), or allow a longer pause ('migrate_downtime')"
            )
        if progress.is_stalled(answer, clock.monotonic()):
            raise MigrationError(
                f"no memory was transferred for {STALL_SECONDS:g} s: check the network and the target node"
            )
        check()
        if has_time(answer):
            monitor.close()
            if replica is not None and not has_mirrors:  # a view cannot be taken beside a block job
                replica.keep_up()
            clock.sleep(REST_SECONDS)
        else:
            monitor.wait_for_event(EVENT_SECONDS)
            clock.sleep(0)  # where a request to stop is noticed


def cancel(monitor: KeptMonitor) -> None:
    """Cancel the migration and disconnect its mirrors, even if QEMU is blocked on a dead connection."""
    disconnect_targets(monitor)
    try:
        monitor.execute("migrate_cancel", seconds=UNBLOCK_SECONDS)
    except MonitorTimeoutError:
        with contextlib.suppress(RefusedError):  # it has no connection any more
            monitor.execute("yank", {"instances": [{"type": "migration"}]}, oob=True)
        monitor.execute("migrate_cancel")


def wait_until_cancelled(monitor: KeptMonitor, clock: Clock) -> None:
    """Wait, but not for ever, until the migration has ended, and remove its mirror jobs."""
    wait_until(
        lambda: monitor.execute("query-migrate").get("status") in ENDED, CANCEL_SECONDS, POLL_SECONDS, clock
    )
    disconnect_targets(monitor)
    jobs = [job["device"] for job in monitor.execute("query-block-jobs")]
    with contextlib.suppress(BlockJobError):  # the guest must continue; the next mirror removes the job
        BlockJobs(monitor, clock, print, jobs).abort()


def proceed(monitor: KeptMonitor, clock: Clock) -> None:
    """Resume the guest. A target that is exiting may hold the lock of a shared disk for a moment."""
    end = clock.monotonic() + CANCEL_SECONDS
    while True:
        try:
            monitor.execute("cont")
            return
        except MonitorError as err:
            if "lock" not in str(err) or clock.monotonic() >= end:
                raise
        clock.sleep(1.0)
