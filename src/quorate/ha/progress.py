"""Decides from the HA status files whether a request has been carried out. Pure."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Final, Literal

from quorate.base.dataclass import dataclass
from quorate.config.availability.ha import is_managed
from quorate.config.availability.ha_model import HaConfig
from quorate.config.availability.ha_state import STILL_RUNNING, AgentStatus, ManagerStatus, Service
from quorate.ha.status import INACTIVE_STATES, is_fresh

MAX_LISTED: Final = 5
"""Services that one line of progress names."""

_MOVING: Final = ("migrate", "relocate", "request_start_balance")


@dataclass(frozen=True, slots=True, kw_only=True)
class Observation:
    now: float
    config: HaConfig
    manager: ManagerStatus
    agents: Mapping[str, AgentStatus]
    guests: Collection[str]


@dataclass(frozen=True, slots=True)
class Progress:
    """``working`` is progress although ``text`` stays the same: a live LRM runs a job, or a lock expires."""

    result: Literal["done", "failed", "waiting", "working"]
    text: str


Goal = Callable[[Observation], Progress]


def resource_settled(
    seen: Observation, sid: str, *, target: str | None = None, stop: bool = False
) -> Progress:
    """Check that a resource is in its requested state: on ``target`` if given, and stopped with ``stop``."""
    resource, service = seen.config.resources.get(sid), seen.manager.service_status.get(sid)
    if seen.manager.disarm is not None:
        return Progress("failed", f"{sid}: the change takes effect when HA is armed again")
    if resource is None or not is_managed(resource.state):
        if target is not None or stop:
            return Progress("failed", f"{sid} is no longer managed")
        return (
            Progress("waiting", _describe(sid, service))
            if service
            else Progress("done", f"{sid}: not managed")
        )
    if sid in seen.config.set_aside:
        return Progress("failed", f"{sid} is set aside: {seen.config.set_aside[sid]}")
    if sid not in seen.guests:
        return Progress("failed", f"{sid}: the guest does not exist")
    if service is None:
        return Progress("waiting", f"{sid}: queued")
    if (service.reason or "").startswith("set aside"):
        return Progress("waiting", f"{sid}: waiting for the HA master to read the repaired file")
    text = _describe(sid, service)
    if service.state == "error" and resource.state != "disabled":
        return Progress("failed", text)
    if resource.state != "started" and _is_slow_to_stop(seen, service) and service.cmd != ("stop", "0"):
        reason = seen.agents[service.node].waiting[service.uid]  # the master repeats it only later, or never
        return Progress("failed", f"{sid}: still running on {service.node} ({reason})")
    if resource.state == "started" and not stop:
        settled = service.state == "started" and service.running
    else:
        settled = service.state == "stopped"
    if not settled or service.cmd is not None:
        return Progress("working" if _is_working(seen, service) else "waiting", text)
    if target not in (None, service.node):
        return Progress("failed", f"{text}\n{sid} is not on node '{target}'.")
    return Progress("done", text)


def node_evacuated(seen: Observation, node: str) -> Progress:
    """Check that a node is in maintenance and runs no managed guest."""
    if seen.manager.node_status.get(node) != "maintenance":
        return Progress("waiting", f"{node}: waiting for its LRM to enter maintenance")
    remaining = {
        sid: service
        for sid, service in seen.manager.service_status.items()
        if node in (service.node, service.target) and service.state not in INACTIVE_STATES
    }
    return _pending(seen, remaining) or Progress(
        "done", f"{node}: in maintenance, no managed guest runs there"
    )


def node_online(seen: Observation, node: str) -> Progress:
    """Check that a node has left maintenance, and that the guests which return to it have arrived."""
    state = seen.manager.node_status.get(node, "unknown")
    if state != "online":
        return Progress("waiting", f"{node}: {state}")
    arriving = {sid: each for sid, each in seen.manager.service_status.items() if each.target == node}
    return _pending(seen, arriving) or Progress("done", f"{node}: online")


def disarmed(seen: Observation) -> Progress:
    """Check that all watchdogs are released."""
    disarm = seen.manager.disarm
    if disarm is None:
        return Progress("failed", "HA was armed again")
    if disarm.state == "disarmed":
        return Progress("done", f"HA is disarmed, resource mode: {disarm.mode}")
    services = seen.manager.service_status
    busy = {sid: each for sid, each in services.items() if each.state in (*_MOVING, "fence", "recovery")}
    return _pending(seen, busy) or Progress("waiting", "waiting for the LRMs to release their watchdogs")


def armed(seen: Observation) -> Progress:
    """Check that the online nodes manage their guests again."""
    online = {node for node, state in seen.manager.node_status.items() if state == "online"}
    frozen = any(
        each.state == "freeze" and each.node in online for each in seen.manager.service_status.values()
    )
    released = any(agent.mode == "disarm" for node, agent in seen.agents.items() if node in online)
    if seen.manager.disarm is not None or frozen or released:
        return Progress("waiting", "waiting for the LRMs to resume")
    return Progress("done", "HA is armed")


def _pending(seen: Observation, services: Mapping[str, Service]) -> Progress | None:
    if not services:
        return None
    lines = [_describe(sid, services[sid]) for sid in sorted(services)[:MAX_LISTED]]
    if len(services) > MAX_LISTED:
        lines.append(f"and {len(services) - MAX_LISTED} more")
    working = any(_is_working(seen, service) for service in services.values())
    return Progress("working" if working else "waiting", "\n".join(lines))


def _is_working(seen: Observation, service: Service) -> bool:
    """A migration or shutdown has its own time limits, so it counts as progress while its LRM is alive."""
    if service.state == "fence" and service.until is not None:
        return service.until > seen.now
    agent = seen.agents.get(service.node)
    if (
        agent is None
        or not is_fresh(agent.timestamp, seen.now)
        or agent.state not in ("active", "maintenance")
    ):
        return False
    has_job = service.state in (*_MOVING, "request_stop") and service.uid not in agent.results
    return has_job and not _is_slow_to_stop(seen, service)


def _is_slow_to_stop(seen: Observation, service: Service) -> bool:
    agent = seen.agents.get(service.node)
    return service.state == "request_stop" and agent is not None and service.uid in agent.waiting


def _describe(sid: str, service: Service) -> str:
    if service.target is not None:
        text = f"{sid}: {service.state} from {service.node} to {service.target}"
    else:
        runs = service.running or (service.reason or "").startswith(STILL_RUNNING)
        starting = service.state == "started" and not runs
        text = f"{sid}: {'starting' if starting else service.state} on {service.node}"
    return f"{text} ({service.reason})" if service.reason else text
