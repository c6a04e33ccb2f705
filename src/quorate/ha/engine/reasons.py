"""The sentences that explain every unsettled service and node in ``manager_status``."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quorate.config.availability.ha_state import FENCED, MOVING, Service
from quorate.ha.engine.disarm import armed_nodes
from quorate.ha.engine.effects import Report, Steps
from quorate.ha.engine.master_state import MasterState, Wait

MAX_REASON: Final = 600
"""Characters. A reason may quote the output of a failed task."""


def explain_services(master: MasterState) -> Steps[None]:
    """Set ``reason`` and ``until`` of every service."""
    for sid, service in master.services.items():
        wait = _explain(master, sid, service)
        if wait is None:
            service.reason = service.until = None
            continue
        reason = wait.reason[:MAX_REASON]
        # The estimate jitters, and an extra round must not write only because of that.
        if reason != service.reason or master.regular:
            service.until = (
                None if wait.seconds is None else master.view.wall_time + max(0, round(wait.seconds))
            )
        service.reason = reason
        if wait.alarming and master.is_first(sid, reason):
            yield from Report(f"service '{sid}': {reason}", level="warning")


def explain_nodes(master: MasterState, fencing: Mapping[str, Wait]) -> None:
    """Set ``node_reasons``."""
    nodes, reasons = master.nodes, {}
    disarming = master.status.disarm is not None and master.status.disarm.state == "disarming"
    armed = armed_nodes(master) if disarming else []
    for node, state in master.status.node_status.items():
        if node in fencing:
            reasons[node] = fencing[node].reason
        elif nodes.is_powered_off(node):
            reasons[node] = "it is confirmed to be off"
        elif not nodes.is_member(node) and master.status.node_reasons.get(node, "").startswith(FENCED):
            reasons[node] = master.status.node_reasons[node]
        elif not nodes.is_member(node):
            reasons[node] = "it is offline" if node in master.view.members else "it is not in the cluster"
        elif state == "maintenance":
            requested = master.status.wants_maintenance(node)
            reasons[node] = "maintenance was requested" if requested else "it is evacuated for a shutdown"
        elif node in nodes.unavailable:
            reasons[node] = f"it takes no guests: {nodes.unavailable[node]}"[:MAX_REASON]
        elif node in armed:
            reasons[node] = "its LRM has not released its watchdog yet"
    master.status.node_reasons = reasons


def _explain(master: MasterState, sid: str, service: Service) -> Wait | None:
    if (problem := master.config.set_aside.get(sid)) is not None:
        return Wait(f"set aside: {problem}", alarming=True)
    if (wait := master.waits.get(sid)) is not None:
        return wait
    state, node = service.state, service.node
    if state == "error":
        return Wait(
            master.causes.get(sid) or f"run 'ha-manager set {sid} --state disabled' to clear the error"
        )
    if master.status.disarm is not None and state not in MOVING and state not in ("fence", "recovery"):
        return Wait("HA is disarmed" if master.status.disarm.state == "disarmed" else "HA is being disarmed")
    agent = master.view.agents.get(node)
    if state == "stopped":
        return None
    if agent is not None and agent.unavailable is not None and state != "recovery":
        return Wait(f"node '{node}' does not manage it: {agent.unavailable}")
    is_confirmed = state == "started" and service.running and not service.unprotected
    if is_confirmed and (agent is None or service.uid not in agent.waiting):
        return None
    if state == "freeze":
        return Wait(f"frozen until the LRM of node '{node}' is back")
    if state in ("fence", "recovery"):
        return Wait(f"waiting to be recovered from node '{node}'")
    parts = (master.causes.get(sid), _progress(master, sid, service))
    return Wait("; ".join(part for part in parts if part))


def _progress(master: MasterState, sid: str, service: Service) -> str | None:
    """Describe how far the LRM has got with the service's order."""
    node, agent = service.node, master.view.agents.get(service.node)
    if agent is None:
        return f"waiting for the LRM of node '{node}'; check that pve-ha-lrm runs there"
    if service.uid in agent.waiting:
        return agent.waiting[service.uid]
    if master.nodes.state(node) == "fence":
        return f"node '{node}' is being fenced"
    if node in master.nodes.unavailable and agent.mode != "maintenance":
        return f"waiting for node '{node}': {master.nodes.unavailable[node]}"
    if agent.state in ("wait_for_agent_lock", "lost_agent_lock"):
        return f"waiting for the LRM of node '{node}' to get its lock"
    if service.state in MOVING:
        return None if sid in master.causes else f"moving to node '{service.target}'"
    return f"{'stopping' if service.state == 'request_stop' else 'starting'} on node '{node}'"
