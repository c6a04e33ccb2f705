"""A QEMU that waits for a running guest's memory, from a node of this cluster or from another site.

Functions raise what `sockets.failing` converts.
"""

from __future__ import annotations

import shlex
import signal
from collections.abc import Collection, Mapping
from typing import Final

from quorate.base.process.waiting import wait_for_end
from quorate.guests.core.errors import GuestError
from quorate.guests.migration.vm.memory import capabilities, parameters_of_target
from quorate.guests.qemu.disks import firmware
from quorate.guests.qemu.disks.mirror_target import size_limit_arguments
from quorate.guests.qemu.qmp.kept_monitor import KeptMonitor
from quorate.guests.qemu.qmp.monitor import Monitor, MonitorError
from quorate.guests.qemu.run.runtime import RuntimeFiles, running_pid, send_signal
from quorate.node.host import Host

LOADED_SECONDS: Final = 60.0
"""Timeout from the last byte until QEMU has loaded the whole state."""
KILL_SECONDS: Final = 10.0
POLL_SECONDS: Final = 0.005
LATE_LOCKS: Final = "late-block-activate"
ARRIVED: Final = ("paused", "prelaunch", "postmigrate", "running", "shutdown", "suspended", "io-error")


def is_waiting(host: Host, vmid: int) -> bool:
    """Return whether the VM has a process that only its migration may resume."""
    return RuntimeFiles(host.settings, vmid).standby.exists() and running_pid(host.settings, vmid) is not None


def with_size_limits(conf: Mapping[str, str], limits: Mapping[str, int]) -> dict[str, str]:
    """Return a config with which the guest sees the same disk sizes as on the source. ``limits``: by key."""
    limited = dict(conf)
    for key, size in limits.items():
        if key != firmware.KEY:  # every start limits it
            arguments = shlex.join(size_limit_arguments(f"drive-{key}", size))
            limited["args"] = f"{limited.get('args', '')} {arguments}"
    return limited


def prepare_incoming(
    monitor: Monitor, offered: Collection[str], *, locks_late: bool, with_bitmaps: bool, tls: bool
) -> list[str]:
    """Set the capabilities that both sides know, and the parameters; return those that this QEMU knows.

    ``locks_late``: lock the images only when the guest resumes. If this node died before that, a file server
    would keep its locks, and the source could not resume the guest.
    """
    known = [each["capability"] for each in monitor.execute("query-migrate-capabilities")]
    both = capabilities(offered, known, with_bitmaps=with_bitmaps)
    if locks_late:
        both = [entry | {"state": True} if entry["capability"] == LATE_LOCKS else entry for entry in both]
    monitor.execute("migrate-set-capabilities", {"capabilities": both})
    monitor.execute("migrate-set-parameters", parameters_of_target(tls=tls))
    return known


def has_loaded(host: Host, vmid: int, monitor: KeptMonitor) -> bool:
    """Wait until QEMU has loaded all that was sent; return False if it exits or takes too long."""
    end = host.clock.monotonic() + LOADED_SECONDS
    while running_pid(host.settings, vmid) is not None:
        try:
            state = monitor.execute("query-status")["status"]
        except MonitorError:
            monitor.close()
            return False
        if state in ARRIVED or host.clock.monotonic() >= end:
            return state in ARRIVED
        host.clock.sleep(POLL_SECONDS)
    return False


def kill_waiting(host: Host, vmid: int) -> bool:
    """Kill it at once: it does not respond while it waits for memory, and has no state worth keeping.

    Returns False if the guest was started or resumed here since.
    """
    if (pid := running_pid(host.settings, vmid)) is None:
        return True
    if not RuntimeFiles(host.settings, vmid).standby.exists():
        return False
    send_signal(host.settings, vmid, signal.SIGKILL)
    if not wait_for_end(pid, KILL_SECONDS):
        raise GuestError(f"process {pid} does not end: it hangs in the kernel")
    return True
