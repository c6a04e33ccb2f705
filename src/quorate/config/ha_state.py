"""The JSON files in which the HA daemons publish their state: ``manager_status`` and ``lrm_status``.

Keys that the original does not have are marked "ours". Its daemons ignore them, and its master drops them.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import IntEnum
from typing import Any, Literal

ServiceState = Literal[
    "stopped", "request_stop", "request_start", "request_start_balance", "started",
    "migrate", "relocate", "fence", "recovery", "freeze", "error",
]  # fmt: skip
NodeState = Literal["online", "maintenance", "unknown", "fence", "gone"]
AgentState = Literal["wait_for_agent_lock", "active", "maintenance", "lost_agent_lock"]
AgentMode = Literal["active", "restart", "shutdown", "maintenance", "disarm"]


class ExitCode(IntEnum):
    """The result of an LRM job."""

    CRASHED = -1
    SUCCESS = 0
    FAILED = 1
    TRY_AGAIN = 2
    WRONG_NODE = 3
    UNKNOWN_TYPE = 4
    UNKNOWN_COMMAND = 5
    BAD_PARAMETER = 6
    UNKNOWN_RESOURCE = 7
    IGNORED = 8


@dataclass(slots=True, kw_only=True)
class Service:
    """An entry of ``service_status``."""

    state: ServiceState
    node: str
    uid: str
    target: str | None = None
    timeout: int | None = None
    cmd: tuple[str, str] | None = None
    failed_nodes: list[str] = field(default_factory=list)
    maintenance_node: str | None = None
    running: bool = False
    reason: str | None = None
    """Ours: why the service is in this state or what it waits for; None in a settled state."""
    until: int | None = None
    """Ours: the epoch time at which the wait in `reason` is expected to end."""
    unprotected: bool = False
    """Ours: the guest may be running although no LRM has confirmed that a watchdog covers it."""
    extra: dict[str, Any] = field(default_factory=dict)
    """Unknown keys."""


@dataclass(slots=True, kw_only=True)
class Disarm:
    mode: Literal["freeze", "ignore"]
    state: Literal["disarming", "disarmed"]


@dataclass(frozen=True, slots=True, kw_only=True)
class CommandOutcome:
    """What the master did with a line of ``crm_commands``. ``serial`` grows with every command."""

    serial: int
    line: str
    time: int
    outcome: Literal["accepted", "refused", "ignored"]
    reason: str | None = None


@dataclass(slots=True, kw_only=True)
class ManagerStatus:
    """The content of ``ha/manager_status``."""

    master_node: str | None = None
    timestamp: int | None = None
    node_status: dict[str, NodeState] = field(default_factory=dict)
    service_status: dict[str, Service] = field(default_factory=dict)
    node_request: dict[str, dict[str, Any]] = field(default_factory=dict)
    disarm: Disarm | None = None
    node_reasons: dict[str, str] = field(default_factory=dict)
    """Ours: why a node is in its state, or takes no guests."""
    commands: list[CommandOutcome] = field(default_factory=list)
    """Ours: the outcomes of recent commands, oldest first."""
    extra: dict[str, Any] = field(default_factory=dict)
    """Unknown keys."""


@dataclass(frozen=True, slots=True, kw_only=True)
class JobResult:
    """An entry of ``results``."""

    sid: str
    state: str
    exit_code: int
    message: str | None = None
    """Ours: why the job failed."""


@dataclass(slots=True, kw_only=True)
class AgentStatus:
    """The content of ``nodes/NODE/lrm_status``."""

    state: AgentState = "wait_for_agent_lock"
    mode: AgentMode = "active"
    timestamp: int | None = None
    results: dict[str, JobResult] = field(default_factory=dict)
    """By the UID of the service's state."""
    protocol: int = 0
    """Ours: the version of our additions. The original's LRM does not write it, so it reads as 0."""
    accepted: list[str] = field(default_factory=list)
    """Ours: UIDs without a result yet that the LRM's lock and watchdog cover, including incoming moves."""
    unavailable: str | None = None
    """Ours: why this node cannot run managed guests, such as a missing watchdog."""
    guests_stopped: bool = False
    """Ours: the LRM stopped all managed guests before it exited."""
    extra: dict[str, Any] = field(default_factory=dict)
    """Unknown keys."""
