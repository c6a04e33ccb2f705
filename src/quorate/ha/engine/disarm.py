"""Disarming HA for work on the network, and arming it again."""

from __future__ import annotations

from typing import Final

from quorate.config.availability.ha_state import Disarm, Service
from quorate.ha.engine.effects import Report, Steps
from quorate.ha.engine.master_state import MasterState

_FREEZABLE: Final = frozenset(
    {"started", "stopped", "request_stop", "request_start", "request_start_balance"}
)


def defers_disarm(master: MasterState, service: Service) -> bool:
    """Return whether a service must reach another state before HA can be disarmed."""
    if service.state == "request_start_balance":
        return master.policy.check_orders
    return service.state in ("fence", "recovery", "migrate", "relocate")


def step_disarm(master: MasterState, disarm: Disarm) -> Steps[bool]:
    """Advance the disarming. Returns True while some services defer it and must still be processed."""
    deferring = sorted(sid for sid, service in master.services.items() if defers_disarm(master, service))
    for sid in deferring:
        if master.is_first(sid, "deferred"):
            message = f"deferring disarm - service '{sid}' is in state '{master.services[sid].state}'"
            yield from Report(message, ("disarm", "deferred", sid))
    if deferring:
        return True
    for sid, service in sorted(master.services.items()):
        if disarm.mode == "freeze" and service.state in _FREEZABLE:
            yield from master.change(sid, "freeze")
        elif disarm.mode == "ignore" and disarm.state == "disarming" and master.is_first(sid, "suspend"):
            yield from Report(f"disarm: suspending HA tracking for service '{sid}'", ("suspend", sid))
        service.target = service.timeout = service.cmd = None
        service.failed_nodes, service.running = [], False
    if disarm.state == "disarming" and not armed_nodes(master):
        disarm.state = "disarmed"
        yield from Report("HA stack fully disarmed, releasing CRM watchdog", ("disarm", "disarmed"))
    return False


def armed_nodes(master: MasterState) -> list[str]:
    """Return the nodes whose LRM has not confirmed that it is disarmed."""
    if not master.policy.check_orders:
        return [node for node in master.nodes.online() if master.nodes.mode(node) != "disarm"]
    armed = []
    for node, agent in master.view.agents.items():
        # An LRM publishes its mode before its last job has ended and its watchdog is closed.
        released = agent.state == "wait_for_agent_lock" and agent.mode != "active"
        if master.status.node_status.get(node) == "online" and not released:
            armed.append(node)
    return armed


def arm(master: MasterState, disarm: Disarm) -> Steps[None]:
    """End the disarmed state. No watchdog has covered the guests meanwhile, and they may have moved."""
    for sid, service in sorted(master.services.items()):
        master.reset_announcements(sid)
        if master.policy.confirm_protection and defers_disarm(master, service):
            continue
        master.mark_unprotected(service)
        owner = master.owner(sid)
        if disarm.mode == "ignore" and owner is not None and owner != service.node:
            yield from master.relocate(sid, owner)
    master.status.disarm = None
