"""What starting and stopping any VM calls. For one without dirty bitmaps, it loads and does nothing more."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import contextmanager

from quorate.config.guest import is_true
from quorate.guests.core.errors import GuestError
from quorate.guests.qemu.qmp.monitor import MonitorError, ask
from quorate.guests.qemu.run.runtime import running_pid
from quorate.guests.qemu.write_tracking.markers import has_bitmaps, saved_path
from quorate.node.host import Host
from quorate.storage.replicas.paths import has_record


@contextmanager
def tracked_start(
    host: Host, vmid: int, conf: Mapping[str, str], *, is_held: bool, standby: bool
) -> Iterator[list[str]]:
    """Wrap the start of QEMU; yield further arguments for it. Hold the VM's lock. Raises GuestError.

    ``is_held``: QEMU waits for saved or migrated RAM. ``standby``: for a migration, which keeps updating the
    replica and claims it again before the switch-over.
    """
    is_replicated = has_record(host.settings, vmid)
    if not is_replicated and not saved_path(host.settings, vmid).exists():
        yield []
        return
    from quorate.guests.qemu.write_tracking import lifecycle, saved_bitmaps

    claimed = lifecycle.claim(host, vmid, conf) if is_replicated else {}
    saved = saved_bitmaps.claim(host, vmid)  # after the replica's recovery, which may write
    if is_held:  # its source may still write, and sends its own bitmaps
        saved = {}
    is_held = is_held or is_true(conf.get("freeze")) or "-S" in conf.get("args", "").split()
    must_pause = not is_held and (bool(saved) or any(entry.states for entry in claimed.values()))
    try:
        yield ["-S"] if must_pause else []
    except GuestError:
        if is_replicated and running_pid(host.settings, vmid) is None and (is_held or must_pause):
            lifecycle.restore(host, vmid, claimed)
        raise
    if is_replicated:
        (lifecycle.restore if standby else lifecycle.attach)(host, vmid, claimed)
    if saved:
        saved_bitmaps.attach(host, vmid, saved)
    if must_pause:
        try:
            ask(host.settings, vmid, "cont")
        except MonitorError as err:
            raise GuestError(f"VM {vmid} was started, but is still paused: {err}") from err


def quit_tracked(host: Host, vmid: int, timeout: float) -> bool:
    """Quit a QEMU that has dirty bitmaps, saving them; return False if the caller has to quit it."""
    if not has_bitmaps(host.settings, vmid):
        return False
    from quorate.guests.qemu.write_tracking import lifecycle

    return lifecycle.quit_and_save(host, vmid, timeout)
