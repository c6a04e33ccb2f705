"""When the master may fence a service: only if a free agent lock proves that its guest does not run.

It proves that for a guest whose LRM held the lock with an armed watchdog, and only in a partition that has
the majority. Everything else needs the confirmation that the node is off.
"""

from __future__ import annotations

from quorate.config.availability.ha_state import MOVING, AgentStatus, Service
from quorate.ha.engine.effects import Steps
from quorate.ha.engine.master_state import MasterState, Wait


def covers_move(agent: AgentStatus | None, uid: str) -> bool:
    """Return whether the LRM of a move's target holds its lock and watchdog for the incoming guest."""
    if agent is None:
        return False
    return uid in agent.accepted if agent.protocol else agent.state == "active"


def update_protection(master: MasterState, service: Service) -> None:
    """Set or clear ``unprotected`` according to what the service's LRM has published."""
    agent = master.view.agents.get(service.node)
    if agent is None:
        return
    if agent.unavailable is not None and agent.state == "wait_for_agent_lock":
        if not service.unprotected and (
            service.state in ("started", "request_stop") or service.state in MOVING
        ):
            master.mark_unprotected(service)
    elif service.unprotected and (service.uid in agent.results or service.uid in agent.accepted):
        service.unprotected = False


def fence_if_lost(master: MasterState, sid: str) -> Steps[bool]:
    """Put a service into ``fence`` if its node is lost, or note what it waits for. Returns True if fenced."""
    service = master.services[sid]
    node, nodes = service.node, master.nodes
    lost = nodes.is_lost(node)
    if nodes.is_member(node):
        return False
    objection = distrust(master, node)
    if objection is None and service.unprotected and not nodes.is_powered_off(node):
        objection = (
            f"node '{node}' is offline, and no watchdog is known to cover this guest, so it may still be "
            f"running there; {confirm_off_hint(node)}"
        )
    if objection is not None:
        master.waits[sid] = Wait(objection, alarming=lost)
        return False
    if not lost:
        left = nodes.fence_delay(node) - nodes.offline_time(node)
        master.waits[sid] = Wait(f"node '{node}' is offline; it is fenced unless it returns", left)
        return False
    yield from master.change(sid, "fence")
    return True


def distrust(master: MasterState, node: str) -> str | None:
    """Return why this partition cannot conclude anything from a node's agent lock, or None if it can."""
    trust = master.view.trust
    if not master.policy.power_fencing or trust.majority:
        return None
    # A member is in this partition, so its lock is the same lock.
    if master.nodes.is_powered_off(node) or master.nodes.is_member(node):
        return None
    return trust.reason or f"this partition does not have the majority of the votes; {confirm_off_hint(node)}"


def confirm_off_hint(node: str) -> str:
    return f"make sure that the node is off, then run 'ha-manager confirm-off {node}'"
