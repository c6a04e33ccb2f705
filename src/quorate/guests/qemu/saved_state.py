"""The memory of a running VM, written to a volume and read back: for snapshots, and to suspend to disk.

QEMU writes it as it would send it to another node, while the guest runs on; at the end it stands still for a
moment. Everything raises GuestError.
"""

from __future__ import annotations

import contextlib
import os
import shlex
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from quorate.guests.config import MIB
from quorate.guests.power import GuestError
from quorate.guests.qemu.configuration import read_config
from quorate.guests.qemu.drives import volumes
from quorate.guests.qemu.launch import launch
from quorate.guests.qemu.monitor import Monitor, MonitorError
from quorate.guests.qemu.run_state import reactivate_disks, require_sendable
from quorate.guests.qemu.runtime import RuntimeFiles, running_pid
from quorate.guests.sizes import size_text
from quorate.node.host import Host
from quorate.storage.names import StorageError, VolumeExistsError
from quorate.storage.storages import Storages

POLL_SECONDS: Final = 0.1
FINISH_POLL_SECONDS: Final = 0.005
"""The guest is paused meanwhile."""
CANCEL_SECONDS: Final = 10.0
"""For QEMU to give up writing; a disk that hangs must not keep the guest standing."""
WRITTEN_SECONDS: Final = 600.0
"""For a share to take what the node still has in its memory."""
STALLED_SECONDS: Final = 300.0
"""Without a byte written: longer than a file server takes to restart."""
MIN_LOAD_RATE: Final = MIB
"""Bytes per second. QEMU reports no progress while it loads, so the timeout follows from the size."""
MAGIC: Final = b"QEVM"
"""The first bytes of every migration stream."""
MAX_PASSES: Final = 4
"""Passes over the memory; then the guest is stopped for the rest, however much it writes."""
UNLIMITED: Final = 16 << 30
LONGEST_PAUSE: Final = 2_000_000
"""Milliseconds."""
_ENDED: Final = ("completed", "failed", "cancelled")
_LOADING: Final = "inmigrate"
_FINISHING: Final = "finish-migrate"

KEYS: Final = ("vmstate", "runningmachine", "runningcpu")
"""What a configuration says of a state that belongs to it."""


@dataclass(frozen=True, kw_only=True)
class SavedState:
    """``machine``, ``cpu``: with which the VM ran; another one could not read it."""

    volume: str
    machine: str
    cpu: str

    @classmethod
    def of(cls, conf: Mapping[str, str]) -> SavedState | None:
        """The one that a configuration names."""
        if "vmstate" not in conf:
            return None
        volume, machine, cpu = (conf.get(key, "") for key in KEYS)
        return cls(volume=volume, machine=machine, cpu=cpu)

    def values(self) -> dict[str, str]:
        """For the configuration."""
        return dict(zip(KEYS, (self.volume, self.machine, self.cpu), strict=True))


def save(
    host: Host,
    vmid: int,
    conf: Mapping[str, str],
    name: str,
    *,
    storage: str | None = None,
    paused: Callable[[Monitor], object] = lambda monitor: None,
    keep_running: bool = False,
) -> SavedState:
    """Write the memory to a new volume, flush and verify it.

    The VM is then paused with inactive disks, ready to be stopped; with ``keep_running`` it is running or
    paused as before. ``paused`` is called after the guest's last change, while QEMU can still write to the
    disks. After an error the VM is as before, and the volume is gone.
    """
    try:
        with Monitor(host.settings, vmid) as monitor:
            before = monitor.execute("query-status")["status"]
            require_sendable(vmid, before)
            machine = str(monitor.execute("qom-get", {"path": "/machine", "property": "type"}))
        cpu, was_running = _cpu(host, vmid), before == "running"
        volume = _allocate(host, vmid, storage or storage_for(host, conf), name)
        with contextlib.ExitStack() as undo:
            undo.callback(_discard, host, vmid, volume, was_running=was_running)
            path, result = Path(Storages(host).path(volume)), RuntimeFiles(host.settings, vmid).path("saved")
            with Monitor(host.settings, vmid) as monitor:
                sent = _write(host, monitor, path, result, paused)
                if keep_running:  # the guest does not wait for the flush
                    _restore(host, vmid, monitor, was_running=was_running)
            _check_written(host, result)
            Storages(host).flush(volume)
            _verify(path, sent)
            undo.pop_all()
    except (MonitorError, StorageError, OSError) as err:
        raise GuestError(f"unable to save the memory of VM {vmid}: {err}") from err
    return SavedState(volume=volume, machine=machine.removesuffix("-machine"), cpu=cpu)


def restore_run_state(host: Host, vmid: int, *, was_running: bool) -> None:
    """Undo the pause that saving the memory causes; warn if that fails."""
    try:
        with Monitor(host.settings, vmid) as monitor:
            _cancel(host, monitor)
            _restore(host, vmid, monitor, was_running=was_running)
    except MonitorError as err:
        host.out.warning(f"VM {vmid} may still be paused, see 'qm resume': {err}")


def load(
    host: Host,
    vmid: int,
    conf: Mapping[str, str],
    state: SavedState,
    loaded: Callable[[], object] = lambda: None,
) -> int:
    """Start the VM with a saved memory, and let it go on; its process. After an error it has not run.

    ``loaded`` is called before the guest goes on: from then on the memory does not fit its disks any more.
    """
    try:
        source = f"exec:cat {shlex.quote(Storages(host).path(state.volume))}"
        size = Storages(host).info(state.volume).size
        pid = launch(host, vmid, conf, incoming="defer", machine=state.machine or None, cpu=state.cpu or None)
    except StorageError as err:
        raise GuestError(str(err)) from err
    host.out.line(f"loading the saved memory from '{state.volume}'")
    try:
        with Monitor(host.settings, vmid) as monitor:
            monitor.execute("migrate-incoming", {"uri": source})
            timeout = STALLED_SECONDS + size // MIN_LOAD_RATE
            deadline = host.clock.monotonic() + timeout
            while monitor.execute("query-status")["status"] == _LOADING:
                if host.clock.monotonic() >= deadline:
                    raise MonitorError(f"not read within {timeout:g} s: check its storage")
                host.clock.sleep(POLL_SECONDS)
            loaded()
            monitor.execute("cont")
    except MonitorError as err:
        if running_pid(host.settings, vmid) is None:
            text = "QEMU refuses it, as if the VM had other hardware now"
            raise GuestError(f"unable to load the saved memory from '{state.volume}': {text}") from err
        raise GuestError(f"unable to load the saved memory from '{state.volume}': {err}") from err
    return pid


def _write(
    host: Host, monitor: Monitor, path: Path, result: Path, paused: Callable[[Monitor], object]
) -> int:
    """Have QEMU send the memory to ``path``, which pauses the guest; return the bytes of RAM it sent.

    The writer's exit status appears in the file ``result``.
    """
    known = [each["capability"] for each in monitor.execute("query-migrate-capabilities")]
    states = [{"capability": name, "state": name in ("pause-before-switchover", "events")} for name in known]
    monitor.execute("migrate-set-capabilities", {"capabilities": states})
    plain = {"tls-creds": "", "max-bandwidth": UNLIMITED, "downtime-limit": 300}
    monitor.execute("migrate-set-parameters", plain)
    if not monitor.execute("query-kvm")["enabled"]:
        monitor.execute("stop")  # software emulation would write an inconsistent memory
    result.unlink(missing_ok=True)
    writer = f"cat > {shlex.quote(str(path))}; echo $? > {shlex.quote(str(result))}"
    monitor.execute("migrate", {"uri": f"exec:{writer}"})
    forced = switched = False
    sent, deadline = 0, host.clock.monotonic() + STALLED_SECONDS
    while True:
        answer: Mapping[str, Any] = monitor.execute("query-migrate")
        status, ram = answer.get("status"), answer.get("ram", {})
        if ram.get("transferred", 0) > sent:
            sent, deadline = ram["transferred"], host.clock.monotonic() + STALLED_SECONDS
        if status == "pre-switchover" and not switched:
            paused(monitor)
            monitor.execute("migrate-continue", {"state": "pre-switchover"})
            switched, deadline = True, host.clock.monotonic() + STALLED_SECONDS
        elif status == "completed":
            size = size_text(-(-sent // MIB) * MIB)
            host.out.line(f"saved {size} of memory, the VM was paused for {answer.get('downtime', 0)} ms")
            return sent
        elif status in _ENDED:
            reason = answer.get("error-desc") or f"QEMU reports '{status}'"
            raise GuestError(f"unable to save the memory: {reason} (no space left?)")
        elif host.clock.monotonic() >= deadline:
            raise GuestError(f"unable to save the memory: its storage took nothing for {STALLED_SECONDS:g} s")
        elif not forced and ram.get("dirty-sync-count", 0) > MAX_PASSES:
            forced = True
            monitor.execute("migrate-set-parameters", {"downtime-limit": LONGEST_PAUSE})
        monitor.wait_for_event(POLL_SECONDS)


def _check_written(host: Host, result: Path) -> None:
    """QEMU does not ask how the program ended that writes: a share may lack the room at the last moment."""
    until = host.clock.monotonic() + WRITTEN_SECONDS
    while not (result.exists() and (status := result.read_text().strip())):
        if host.clock.monotonic() >= until:
            raise GuestError(f"unable to save the memory: not written within {WRITTEN_SECONDS:g} s")
        host.clock.sleep(POLL_SECONDS)
    result.unlink()
    if status != "0":
        raise GuestError("unable to save the memory: writing it failed (no space left?)")


def _verify(path: Path, sent: int) -> None:
    with path.open("rb") as file:
        is_stream, size = file.read(len(MAGIC)) == MAGIC, file.seek(0, os.SEEK_END)
    if not is_stream or size < sent:
        text = f"'{path}' is incomplete: it has {size} bytes, QEMU sent at least {sent}"
        raise GuestError(f"unable to save the memory: {text}")


def _discard(host: Host, vmid: int, volume: str, *, was_running: bool) -> None:
    """Roll back a failed save. The guest comes first, because the storage may hang."""
    restore_run_state(host, vmid, was_running=was_running)
    _free(host, volume)
    if was_running:
        with contextlib.suppress(MonitorError), Monitor(host.settings, vmid) as monitor:
            if monitor.execute("query-status")["status"] == "io-error":  # the volume had filled its storage
                monitor.execute("cont")


def _cancel(host: Host, monitor: Monitor) -> None:
    deadline = host.clock.monotonic() + CANCEL_SECONDS
    while monitor.execute("query-migrate").get("status") not in (*_ENDED, None):
        if host.clock.monotonic() >= deadline:
            return
        monitor.execute("migrate_cancel")
        host.clock.sleep(POLL_SECONDS)


def _restore(host: Host, vmid: int, monitor: Monitor, *, was_running: bool) -> None:
    # QEMU reports the end of a migration before it leaves this state, in which it refuses 'cont'.
    deadline = host.clock.monotonic() + CANCEL_SECONDS
    while monitor.execute("query-status")["status"] == _FINISHING:
        if host.clock.monotonic() >= deadline:
            raise MonitorError(f"QEMU is still in state '{_FINISHING}'")
        host.clock.sleep(FINISH_POLL_SECONDS)
    if was_running:
        monitor.execute("cont")
    else:
        reactivate_disks(monitor, host.settings, vmid)


def _cpu(host: Host, vmid: int) -> str:
    """Its processor as QEMU was told."""
    pid = running_pid(host.settings, vmid)
    try:
        words = host.settings.at(f"/proc/{pid}/cmdline").read_text("utf-8", "replace").split("\0")
        return words[words.index("-cpu") + 1]
    except (OSError, ValueError) as err:
        raise GuestError(f"VM {vmid} has ended") from err


def storage_for(host: Host, conf: Mapping[str, str]) -> str:
    """Choose the storage for a saved memory: ``vmstatestorage``, else a disk's, preferably a shared one."""
    if "vmstatestorage" in conf:
        return conf["vmstatestorage"]
    names = dict.fromkeys(volume.partition(":")[0] for _, volume in volumes(conf))
    usable = {name: Storages(host).storage(name) for name in names if name in Storages(host).names()}
    fit = [name for name, storage in usable.items() if "images" in storage.contents]
    return next((name for name in fit if usable[name].shared), fit[0] if fit else "local")


def _allocate(host: Host, vmid: int, storage: str, name: str) -> str:
    storages, file = Storages(host), f"vm-{vmid}-state-{name}.raw"
    try:
        try:
            return storages.allocate(storage, vmid, MIB, name=file)
        except VolumeExistsError:
            left = f"{storage}:{vmid}/{file}"
            if _is_named(host, vmid, left):
                raise
            host.out.line(f"replacing '{left}', which an interrupted operation left")
            storages.free(left)
            return storages.allocate(storage, vmid, MIB, name=file)
    except StorageError as err:
        raise GuestError(f"unable to save the memory of VM {vmid}: {err}") from err


def _is_named(host: Host, vmid: int, volume: str) -> bool:
    """Whether the VM's file refers to the volume, in whichever section."""
    file = read_config(host, vmid)
    sections = (file.current, *(file[name] for name in file))
    return any(volume == each for section in sections for _, each in volumes(section.values))


def _free(host: Host, volume: str) -> None:
    try:
        Storages(host).free(volume)
    except StorageError as err:
        host.out.warning(f"could not remove '{volume}', check manually: {err}")
