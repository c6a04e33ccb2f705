"""Starts, hibernates, resumes, shuts down and stops the VMs of this node (guests 1.9).

Everything raises GuestError, whose text says what to do. A VM is started by the node that owns its
configuration, and only once the whole cluster has agreed that it does.
"""

from __future__ import annotations

import contextlib
import syslog
import time
import uuid
from collections.abc import Callable, Mapping
from dataclasses import replace
from typing import Final, TypeVar

from quorate.base.errors import raising
from quorate.base.process.waiting import wait_for_end
from quorate.cfs.errors import CfsError
from quorate.cfs.guest_records import live_restores
from quorate.config.guest import GuestFile, is_true
from quorate.guests.core import late_shutdown, recovery_notes
from quorate.guests.core.config.nic_addresses import require_addresses
from quorate.guests.core.config.sizing import mistakes
from quorate.guests.core.errors import GuestError, ShutdownPendingError
from quorate.guests.core.managed import announce_use, require_witnesses
from quorate.guests.core.replicas.starting import before_start
from quorate.guests.core.sites.start_gate import refuse_resume
from quorate.guests.core.start_probe import Probe
from quorate.guests.core.startup import StartupError, parse_startup
from quorate.guests.qemu.cloudinit import cloud_drive
from quorate.guests.qemu.config.changes import coming
from quorate.guests.qemu.config.configuration import (
    check_lock,
    check_power_lock,
    config_lock,
    confirmed_config,
    read_config,
    write_config,
)
from quorate.guests.qemu.disks.volumes import free_volumes
from quorate.guests.qemu.hardware.peripherals import agent_enabled
from quorate.guests.qemu.qmp.monitor import Monitor, MonitorError, MonitorTimeoutError, ask, state_of
from quorate.guests.qemu.run import hooks, late_restart
from quorate.guests.qemu.run.announce import announce, announce_run_state
from quorate.guests.qemu.run.check import plan_start
from quorate.guests.qemu.run.launch import launch_plan
from quorate.guests.qemu.run.release import release_node
from quorate.guests.qemu.run.run_control import (
    agent_shuts_down,
    apply_runtime_options,
    not_running,
    resume_guest,
)
from quorate.guests.qemu.run.running_guests import active_vms, require_stopped_elsewhere
from quorate.guests.qemu.run.runtime import RuntimeFiles, running_machines, running_pid
from quorate.guests.qemu.run.start_request import boot_request, resume_request
from quorate.guests.qemu.run.termination import (
    SHUTDOWN_SECONDS,
    SUSPENDED,
    after_exit,
    end_process,
    kill_process,
    with_pending,
)
from quorate.guests.qemu.run.unattended import can_apply_pending
from quorate.guests.qemu.state.saved_state import KEYS as STATE, SavedState, load, restore_run_state, save
from quorate.node.host import Host
from quorate.storage.names import StorageError, VolumeMissingError

POLL_SECONDS: Final = 1.0
WAKE_SECONDS: Final = 10.0
"""A guest that is waking from sleep ignores its power button."""
_RESUMABLE: Final = ("paused", "postmigrate", "suspended", "io-error")
"""The run states of a guest that has booted and may have unflushed writes."""

T = TypeVar("T")


def start(
    host: Host,
    vmid: int,
    *,
    skiplock: bool = False,
    seconds: float | None = None,
    machine: str | None = None,
    cpu: str | None = None,
    state: SavedState | None = None,
    unattended: bool = False,
    paused: bool = False,
) -> None:
    """Start a VM with its pending changes, or resume it from hibernation.

    ``seconds``: how long QEMU may take; ``machine``, ``cpu``: override the config for this start; ``state``:
    a snapshot's saved RAM to load; ``unattended``: for HA, which accepts a VM that is running already, and
    prefers a start without ISO images or pending changes to none; ``paused``: the guest boots only after
    `resume`.
    """
    with config_lock(host, vmid):
        if unattended and vmid in active_vms(host.settings):
            return
        file = confirmed_config(host, vmid)
        suspended = file.current.values.get("lock") == SUSPENDED
        if not (skiplock or suspended):
            check_power_lock(file)
        if is_true(file.current.values.get("template")):
            raise GuestError("you can't start a vm if it's a template")
        if running_pid(host.settings, vmid) is not None:
            raise GuestError(f"VM {vmid} already running")
        late_restart.withdraw(host, vmid)
        late_shutdown.withdraw(host, vmid)
        require_stopped_elsewhere(host, vmid)
        announce_use(host, "qemu", vmid)
        for mistake in mistakes(file, f"{vmid}.conf"):
            host.out.warning(mistake)
        if not unattended and state is None:
            require_addresses(host, vmid, file)
        before_start(host, vmid, "qemu", file)
        _finish_merge(host, vmid, file)
        if suspended:
            state = SavedState.of(file.current.values)
        if state is None:
            _refuse_to_discard_state(host, vmid, file, unattended=unattended)
            if not unattended or can_apply_pending(host, file):
                file = with_pending(host, vmid, file)
            if file.current.values.get("vmgenid") == "1":  # "generate one", as older versions stored it
                file.current.values["vmgenid"] = str(uuid.uuid4())
                write_config(host, vmid, file)
        conf: Mapping[str, str] = {**file.current.values, **({"freeze": "1"} if paused else {})}
        with hooks.starting(host, vmid, conf):
            if state is None:
                request = boot_request(vmid, conf, unattended=unattended)
                plan = plan_start(host, replace(request, machine=machine, cpu=cpu))
                cloud_drive.write(host, vmid, plan.conf)
                announce_use(host, "qemu", vmid)
                pid = launch_plan(host, plan, seconds)
                apply_runtime_options(host, vmid, conf)
                free_volumes(host, _forget_state(host, vmid, file))
            else:
                pid = _load(host, vmid, file, state)
            announce(host, vmid, conf, "prelaunch" if paused else "running")
    syslog.syslog(syslog.LOG_INFO, f"VM {vmid} started with PID {pid}.")


def suspend_to_disk(host: Host, vmid: int, *, storage: str | None = None, skiplock: bool = False) -> None:
    """Save the guest's memory and stop the VM. Its next start resumes from there."""
    from quorate.guests.qemu.disk_view.leftovers import without_views  # keeps them out of a start's imports
    from quorate.guests.qemu.hotplug.live import require_agreement

    with config_lock(host, vmid), contextlib.ExitStack() as stack:
        host.cfs.require_quorate()
        file = read_config(host, vmid)
        if not skiplock:
            check_lock(file)
        _require_running(host, vmid)
        stack.enter_context(without_views(host, vmid))
        require_agreement(host, vmid, file)
        conf, was_running = file.current.values, _known_state(host, vmid) == "running"
        conf["lock"] = "suspending"
        write_config(host, vmid, file)
        try:
            name = time.strftime("suspend-%Y-%m-%d", time.localtime(host.clock.now()))
            state = save(host, vmid, conf, name, storage=storage)
            try:
                conf.update({**state.values(), "lock": SUSPENDED})
                write_config(host, vmid, file)
            except BaseException:
                restore_run_state(host, vmid, was_running=was_running)
                free_volumes(host, [state.volume])
                raise
        except BaseException:
            for key in (*STATE, "lock"):
                conf.pop(key, None)
            try:
                write_config(host, vmid, file)
            except GuestError as err:
                host.out.warning(f"VM {vmid} goes on, but stays locked (suspending), see 'qm unlock': {err}")
            raise
        end_process(host, vmid)
        announce(host, vmid, conf, None)


def hibernate_from(host: Host, vmid: int, state: SavedState) -> None:
    """Make the next start of a stopped VM resume from a snapshot's memory."""
    with config_lock(host, vmid):
        file = read_config(host, vmid)
        check_lock(file)
        if running_pid(host.settings, vmid) is not None:
            raise GuestError(f"VM {vmid} already running")
        file.current.values.update({**state.values(), "lock": SUSPENDED})
        write_config(host, vmid, file)


def _finish_merge(host: Host, vmid: int, file: GuestFile) -> None:
    """Complete the last step of a live restore, if the VM's last run ended during it."""
    with raising(GuestError, CfsError, StorageError):
        restore = live_restores.unfinished_restore(host.cfs, vmid, file.current.values)
        if restore is not None and restore.is_merging and restore.node == host.node:
            from quorate.guests.qemu.live_restore.merge import merge_stopped  # keeps it out of other starts

            merge_stopped(host, restore, file)


def _load(host: Host, vmid: int, file: GuestFile, state: SavedState) -> int:
    def loaded() -> None:
        announce_use(host, "qemu", vmid)  # loading may have taken minutes
        past.extend(_forget_state(host, vmid, file))

    past: list[str] = []
    advice = f" - to start the VM without it, run 'qm unlock {vmid}' and 'qm set {vmid} --delete vmstate'"
    text = advice if "lock" in file.current.values else ""
    try:
        conf = dict(file.current.values)
        plan_start(host, resume_request(vmid, conf, state))
        cloud_drive.write_if_missing(host, vmid, conf)
        announce_use(host, "qemu", vmid)
        pid = load(host, vmid, conf, state, loaded)
    except GuestError as err:
        end_process(host, vmid)
        raise GuestError(f"{err}{text}") from err
    free_volumes(host, past)
    return pid


def _forget_state(host: Host, vmid: int, file: GuestFile) -> list[str]:
    """Drop the hibernation state: loading it again would corrupt what the guest has written since.

    Returns its volume, unless that belongs to a snapshot.
    """
    conf = file.current.values
    if conf.keys().isdisjoint(STATE):
        return []
    volume = conf.get("vmstate")
    for key in (*STATE, *(["lock"] if conf.get("lock") == SUSPENDED else [])):
        conf.pop(key, None)
    write_config(host, vmid, file)
    return [] if volume is None or _is_snapshot_state(file, volume) else [volume]


def _is_snapshot_state(file: GuestFile, volume: str) -> bool:
    return any(file[name].values.get("vmstate") == volume for name in file)


def _refuse_to_discard_state(host: Host, vmid: int, file: GuestFile, *, unattended: bool) -> None:
    """Refuse to boot an unlocked VM that has saved memory. Its disks may have changed since."""
    volume = coming(file).get("vmstate")
    if volume is None or _is_snapshot_state(file, volume):
        return
    try:
        Probe(host).volume(volume)
    except StorageError as err:
        if unattended or isinstance(err, VolumeMissingError):  # it has stayed on a failed node
            return
    raise GuestError(
        f"VM {vmid} was hibernated and then unlocked, and a boot would discard its saved memory. If its disks"
        f" and hardware are unchanged, 'qm set {vmid} --lock suspended' lets the next start resume it."
        f" To boot it, run 'qm set {vmid} --delete vmstate' first"
    )


def stop(
    host: Host,
    vmid: int,
    *,
    skiplock: bool = False,
    seconds: float = SHUTDOWN_SECONDS,
    owner: str | None = None,
) -> None:
    """Stop a VM at once, as if its power failed.

    A stopped VM is not an error. ``owner``: the node that has its configuration, if that is not this one.
    """
    with config_lock(host, vmid):
        if running_pid(host.settings, vmid) is None:
            release_node(host, vmid)  # of one that has just crashed
            return
        if not skiplock:
            check_power_lock(read_config(host, vmid, owner))
        if owner in (None, host.node):
            with contextlib.suppress(GuestError):  # with ``skiplock`` the config need not be readable
                hooks.pre_stop(host, vmid, read_config(host, vmid).current.values)
        end_process(host, vmid, seconds)
        after_exit(host, vmid)


def shut_down(
    host: Host,
    vmid: int,
    *,
    seconds: int | None = None,
    force: bool = False,
    skiplock: bool = False,
    restart_if_late: bool = False,
) -> None:
    """Shut the guest down. ``seconds``: the timeout, by default from ``startup``; ``force``: then stop it.

    ``restart_if_late``: start the VM again if it powers off after the timeout.
    """
    with config_lock(host, vmid):
        pid = running_pid(host.settings, vmid)
        if pid is None:
            return
        file = GuestFile("") if skiplock and vmid in without_config(host) else read_config(host, vmid)
        if not skiplock:
            check_power_lock(file)
        hooks.pre_stop(host, vmid, file.current.values)
        late_restart.withdraw(host, vmid)
        late_shutdown.withdraw(host, vmid)
        try:
            _power_down(host, vmid, pid, file, seconds if seconds is not None else _limit(file), force=force)
        except ShutdownPendingError as err:
            if not restart_if_late:
                raise
            late_restart.request(host, vmid)
            raise ShutdownPendingError(f"{err}. If the guest still shuts down, it is started again") from err
        after_exit(host, vmid)


def without_config(host: Host) -> dict[int, int]:
    """Return the process of each VM that runs here although no node has its config. Raises CfsError."""
    running = dict(running_machines(host.settings))
    return (
        {vmid: running[vmid] for vmid in sorted(running.keys() - host.cfs.guests_fresh().keys())}
        if running
        else {}
    )


def shut_down_with_node(host: Host, vmid: int, *, seconds: int | None) -> None:
    """Shut the guest down even if another task holds the VM: the node's shutdown would cut its power.

    A paused guest is resumed for that. It is stopped after ``seconds``; None means what its ``startup`` says.
    """
    with contextlib.ExitStack() as stack:
        try:
            stack.enter_context(config_lock(host, vmid))
            is_exclusive = True
        except GuestError:
            host.out.warning(f"another task of VM {vmid} is running: shutting the guest down nevertheless")
            is_exclusive = False
        if (pid := running_pid(host.settings, vmid)) is not None:
            with contextlib.suppress(GuestError):
                hooks.pre_stop(host, vmid, read_config(host, vmid).current.values)
            if seconds == 0:
                end_process(host, vmid)
            else:
                file = read_config(host, vmid)
                if is_exclusive:  # else that task may have paused the guest to save its memory
                    _resume_for_shutdown(host, vmid, file)
                _power_down(host, vmid, pid, file, seconds or _limit(file), force=True)
            if is_exclusive:  # else that task may still write the config
                after_exit(host, vmid)


def reboot(host: Host, vmid: int, *, seconds: int | None = None) -> None:
    """Shut the guest down and start it again, with its pending changes."""
    _require_running(host, vmid)
    require_witnesses(host, "qemu", vmid)  # else it would stop and not start again
    shut_down(host, vmid, seconds=seconds, restart_if_late=True)
    start(host, vmid)


def resume(host: Host, vmid: int, *, skiplock: bool = False, nocheck: bool = False) -> None:
    """Resume the guest. ``nocheck``: also while its configuration is on its way to this node."""
    if not nocheck and read_config(host, vmid).current.values.get("lock") == SUSPENDED:
        start(host, vmid)
        return
    with config_lock(host, vmid):
        file = None if nocheck else read_config(host, vmid)
        if file is not None and not skiplock:
            check_power_lock(file)
        _require_running(host, vmid)
        refuse_resume(host, vmid)
        standby = RuntimeFiles(host.settings, vmid).standby
        with raising(GuestError, MonitorError, CfsError):
            if standby.exists() and recovery_notes.is_outdated(host.cfs, vmid, host.node):
                raise GuestError(
                    f"VM {vmid} cannot be resumed: its process holds outdated memory from a migration"
                    " that was interrupted before HA recovered the VM. Start the VM instead"
                )
            if standby.exists():
                announce_use(host, "qemu", vmid)
            with Monitor(host.settings, vmid) as monitor:
                resume_guest(monitor)
        standby.unlink(missing_ok=True)
        if file is not None:
            announce_run_state(host, vmid, file.current.values, "running")


def _require_running(host: Host, vmid: int) -> None:
    if running_pid(host.settings, vmid) is None:
        raise not_running(host, vmid)


def _power_down(host: Host, vmid: int, pid: int, file: GuestFile, seconds: float, *, force: bool) -> None:
    """Ask the guest to shut down and wait for QEMU to exit. A busy monitor may take the whole timeout."""
    deadline = host.clock.monotonic() + seconds
    try:
        state = _retry_while_busy(host, deadline, lambda: state_of(host.settings, vmid))
        if state != "running":
            _stop_paused(host, vmid, state, force=force)
            return
        if not (agent_enabled(file.current.values) and agent_shuts_down(host, vmid)):
            _retry_while_busy(host, deadline, lambda: ask(host.settings, vmid, "system_powerdown"))
    except MonitorError as err:
        if wait_for_end(pid, POLL_SECONDS):  # the guest had just powered off
            return
        if not force:
            raise GuestError(f"VM quit/powerdown failed: {err}") from err
        host.out.warning(f"VM quit/powerdown failed - terminating now with SIGTERM: {err}")
        kill_process(host, vmid, pid)
        return
    while not wait_for_end(pid, min(POLL_SECONDS, max(0.0, deadline - host.clock.monotonic()))):
        if _state(host, vmid) == "shutdown":
            end_process(host, vmid)
            return
        if host.clock.monotonic() >= deadline:
            if not force:
                raise ShutdownPendingError("VM quit/powerdown failed - got timeout")
            host.out.warning("VM still running - terminating now with SIGTERM")
            kill_process(host, vmid, pid)
            return


def _resume_for_shutdown(host: Host, vmid: int, file: GuestFile) -> None:
    """Resume a paused guest, unless a migration or a saved state may own its disks. A failure only warns."""
    is_locked = file.current.values.get("lock") not in (None, "backup", live_restores.LOCK)
    if is_locked or RuntimeFiles(host.settings, vmid).standby.exists():
        return
    if (state := _state(host, vmid)) not in _RESUMABLE:
        return
    host.out.line(f"resuming VM {vmid} (state '{state}'), so that its guest can shut down")
    try:
        with Monitor(host.settings, vmid) as monitor:
            resume_guest(monitor)
    except MonitorError as err:
        host.out.warning(f"unable to resume VM {vmid}: {err}")
    else:
        host.clock.sleep(WAKE_SECONDS if state == "suspended" else 0)


def _stop_paused(host: Host, vmid: int, state: str, *, force: bool) -> None:
    """Stop a VM whose guest cannot react to its power button, if it has powered off or ``force`` is set."""
    if state != "shutdown":
        if not force:
            detail = "" if state == "paused" else f" (state '{state}'): resume or stop it"
            raise GuestError(f"VM is paused - cannot shutdown{detail}")
        host.out.warning("VM is paused - stop instead of shutdown")
    end_process(host, vmid)


def _retry_while_busy(host: Host, deadline: float, request: Callable[[], T]) -> T:
    while True:
        try:
            return request()
        except MonitorTimeoutError:
            if host.clock.monotonic() >= deadline:
                raise


def _limit(file: GuestFile) -> int:
    with contextlib.suppress(StartupError):
        down = parse_startup(file.current.values.get("startup", "")).down
        if down is not None:
            return down
    return SHUTDOWN_SECONDS


def _known_state(host: Host, vmid: int) -> str:
    with raising(GuestError, MonitorError):
        return state_of(host.settings, vmid)


def _state(host: Host, vmid: int) -> str | None:
    """Return the run state; None if the query fails, for example because QEMU has just exited."""
    try:
        return state_of(host.settings, vmid)
    except MonitorError:
        return None
