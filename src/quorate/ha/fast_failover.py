"""Switches fast failover on and off, and describes what that would mean for this cluster."""

from __future__ import annotations

from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.waiting import wait_until
from quorate.cfs.ha_timers import await_standard_timers, read_settings
from quorate.cluster import conffile
from quorate.cluster.ha_guard import read_manager
from quorate.cluster.quorum_device.qdevice_timeouts import set_timeouts, timeouts, with_timeouts
from quorate.config.availability.ha_timers import SETTINGS_FILE, FastSettings, dump_settings
from quorate.corosync.conf import node_links
from quorate.ha.engine.fast_timers import plan_timeout
from quorate.ha.engine.timing import fast_fence_wait
from quorate.ha.engine.view import FastView
from quorate.ha.failover_time import fence_wait, node_timers, why_not_fast
from quorate.ha.fencing.votes import why_no_failover
from quorate.ha.stall_time import exchange_seconds, read_stall_time
from quorate.ha.store import HaError
from quorate.ha.watchdog.protocol import MIN_DEVICE_TIMEOUT
from quorate.node.host import Host

PRICE: Final = (
    "With fast failover, an outage of the whole cluster network of more than a few seconds resets every node"
    " that runs managed guests, and possibly the HA master. Without it, 30 s are tolerated."
)
SHORTEN_SECONDS: Final = 20.0
"""It takes one round of 4 s and about three of 1 s."""
POLL_SECONDS: Final = 0.5


@dataclass(frozen=True, slots=True, kw_only=True)
class Plan:
    """The times with fast failover, for a watchdog device that accepts 5 s, or why it cannot be used."""

    timeout: int | None
    fence_wait: int | None
    blocker: str | None
    warnings: list[str]


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeTimes:
    node: str
    state: str
    """``fast``, ``standard``, ``idle`` or ``offline``."""
    fence_wait: int
    timeout: int | None
    reason: str | None

    def __str__(self) -> str:
        if self.state in ("idle", "offline"):
            return f"{self.node}: {self.state}"
        detail = f"watchdog timeout {self.timeout} s" if self.state == "fast" else self.reason
        return f"{self.node}: failover after {self.fence_wait} s" + (f" ({detail})" if detail else "")


def plan(host: Host, write_margin: int) -> Plan:
    """Raises ClusterError or CfsError."""
    conf, blocker = conffile.read(host), why_no_failover(host)
    stall = None if blocker else read_stall_time(timeouts(with_timeouts(conf, fast=True))["sync_timeout"])
    timeout, blocker = plan_timeout(
        FastView(stall=stall and stall + exchange_seconds(host.cfs), blocker=blocker)
    )
    warnings = []
    if any(len(node_links(node)) < 2 for node in conf.nodes.values()):
        warnings.append(
            "the cluster has only one link, so the restart of one switch can reset all nodes;"
            " add a second one with 'pvecm link add'"
        )
    wait = None if timeout is None else fast_fence_wait(timeout, MIN_DEVICE_TIMEOUT, write_margin)
    return Plan(timeout=timeout, fence_wait=wait, blocker=blocker, warnings=warnings)


def node_times(host: Host) -> list[NodeTimes]:
    """Return what is in force on each node. Raises CfsError."""
    cfs, times = host.cfs, []
    for node, member in sorted(cfs.members().nodes.items()):
        timers = node_timers(cfs, node)
        state = "idle" if not timers else "fast" if all(lock.fence_wait for lock in timers) else "standard"
        times.append(
            NodeTimes(
                node=node,
                state=state if member.online else "offline",
                fence_wait=fence_wait(cfs, node),
                timeout=timers[0].timeout if timers else None,
                reason=why_not_fast(cfs, node, planned=True) if member.online else None,
            )
        )
    return times


def prepare_switch(host: Host, *, enabled: bool, write_margin: int | None) -> FastSettings:
    """Return the new settings. Raises HaError if they cannot be used, ClusterError or CfsError."""
    host.cfs.require_quorate()
    margin = write_margin or (read_settings(host.cfs) or FastSettings()).write_margin
    if enabled and (blocker := plan(host, margin).blocker) is not None:
        raise HaError(f"cannot switch fast failover on: {blocker}")
    return FastSettings(enabled=enabled, write_margin=margin)


def switch(host: Host, settings: FastSettings) -> None:
    """Apply the settings and wait for the nodes. Raises ClusterError, CfsError or CommandError."""
    if settings.enabled:
        _switch_on(host, settings)
    else:
        _switch_off(host, settings)
    for times in node_times(host):
        (host.out.warning if times.reason else host.out.line)(str(times))


def _switch_on(host: Host, settings: FastSettings) -> None:
    if read_settings(host.cfs) is None:
        _save(host, FastSettings())  # so that switching off restores the QDevice after a failure
    set_timeouts(host, fast=True)
    _save(host, settings)
    host.out.line("fast failover is on")
    shortest = plan(host, settings.write_margin).fence_wait

    def is_applied() -> bool:
        busy = {
            service.node
            for service in read_manager(host).service_status.values()
            if service.state != "stopped"
        }
        relevant = (
            t for t in node_times(host) if t.state != "offline" and (t.state != "idle" or t.node in busy)
        )
        return all(times.fence_wait == shortest for times in relevant)

    wait_until(is_applied, SHORTEN_SECONDS, POLL_SECONDS, host.clock)


def _switch_off(host: Host, settings: FastSettings) -> None:
    was_configured = read_settings(host.cfs) is not None
    if was_configured or settings != FastSettings():
        _save(host, settings)
    await_standard_timers(host.cfs)
    host.out.line("fast failover is off")
    if was_configured:
        set_timeouts(host, fast=False)


def _save(host: Host, settings: FastSettings) -> None:
    host.cfs.make_directory("ha")
    host.cfs.write(SETTINGS_FILE, dump_settings(settings))
