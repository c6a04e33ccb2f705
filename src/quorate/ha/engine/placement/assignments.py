"""What ``manager_status`` means for one LRM: the services that it must protect, and its orders."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from quorate.config.availability.ha_state import MOVING, ManagerStatus, Service
from quorate.ha.engine.effects import Job
from quorate.ha.engine.policy import Policy

INACTIVE: Final = frozenset({"stopped", "freeze", "error", "request_start"})
"""The service states for which a node needs neither its lock nor a watchdog."""


class Assignments:
    """The part of one ``manager_status`` that concerns one node."""

    def __init__(self, node: str, status: ManagerStatus, policy: Policy) -> None:
        self.status = status
        self._policy = policy
        services = status.service_status.items()
        self.local = {sid: service for sid, service in services if service.node == node}
        self.incoming = {
            sid: s for sid, s in services if s.target == node and s.node != node and s.state not in INACTIVE
        }
        self.active = {sid for sid, service in self.local.items() if self._is_active(service)}
        """The local services that need the lock and the watchdog. Incoming ones need them too."""
        self.outgoing = {sid for sid, service in self.local.items() if service.state in MOVING}
        self.fence_requested = status.node_status.get(node) == "fence" or any(
            service.state == "fence" for service in self.local.values()
        )
        self.maintenance_requested = status.wants_maintenance(node)
        moving = policy.confirm_protection and bool(self.outgoing or self.incoming)
        self.disarm_requested = status.disarm is not None and not moving
        """A move defers the disarming, so the LRMs at both its ends must see it through."""

    def jobs(self) -> Iterator[Job]:
        """Yield the job that each local service's state asks for."""
        moves_only = self._policy.confirm_protection and self.status.disarm is not None
        for sid, service in self.local.items():
            state = service.state
            if not service.uid or (moves_only and state not in MOVING):
                continue
            match state:
                case (
                    "started" | "request_stop" | "stopped" | "migrate" | "relocate" | "request_start_balance"
                ):
                    yield Job(
                        sid=sid, uid=service.uid, state=state, target=service.target, timeout=service.timeout
                    )

    def _is_active(self, service: Service) -> bool:
        if not self._policy.confirm_protection:
            return service.state not in INACTIVE
        if self.status.disarm is not None:  # arming marks all others as unprotected
            return service.state in MOVING or service.state == "fence"
        if service.state == "stopped":
            return service.unprotected
        return service.state not in INACTIVE and service.state != "recovery"
