"""``/cluster/ha/fast-failover``: shorter timers for failover by watchdog. A quorate extension."""

from __future__ import annotations

from typing import Any, Final

from quorate.api.operations.cluster.availability.ha_common import CHANGE
from quorate.api.operations.cluster.config import host_of
from quorate.cfs.ha_timers import PAUSE_SECONDS, pause_fast_failover, read_pause, read_settings
from quorate.config.availability.ha_timers import MAX_WRITE_MARGIN, MIN_WRITE_MARGIN, FastSettings
from quorate.schema import Array, Boolean, Check, Context, Integer, Object, Operation, String

MAX_PAUSE_SECONDS: Final = 86_400
"""For longer work, switch it off."""


def _status(ctx: Context, write_margin: int | None = None) -> dict[str, object]:
    from quorate.ha import fast_failover

    host = host_of(ctx)
    settings = read_settings(host.cfs) or FastSettings()
    margin = write_margin or settings.write_margin
    plan = fast_failover.plan(host, margin)
    return _known(
        enabled=settings.enabled,
        write_margin=margin,
        timeout=plan.timeout,
        fence_wait=plan.fence_wait,
        blocker=plan.blocker,
        paused=read_pause(host.cfs, host.cfs.members().nodes) if settings.enabled else None,
        price=fast_failover.PRICE,
        warnings=[settings.problem, *plan.warnings] if settings.problem else plan.warnings,
        nodes=[
            _known(
                node=t.node,
                state=t.state,
                fence_wait=t.fence_wait,
                timeout=t.timeout,
                reason=t.reason,
                status=str(t),
            )
            for t in fast_failover.node_times(host)
        ],
    )


def _switch(ctx: Context, enabled: bool, write_margin: int | None = None) -> str:
    from quorate.ha.fast_failover import prepare_switch, switch
    from quorate.tasks import start_worker

    host = host_of(ctx)
    settings = prepare_switch(host, enabled=bool(enabled), write_margin=write_margin)
    return str(start_worker("hafastfailover", "", ctx.user, lambda _: switch(host, settings), ctx.settings))


def _pause(ctx: Context, seconds: int = PAUSE_SECONDS, reason: str = "planned work") -> None:
    cfs = host_of(ctx).cfs
    cfs.require_quorate()
    pause_fast_failover(cfs, reason, seconds)


def _known(**values: object) -> dict[str, object]:
    return {key.replace("_", "-"): value for key, value in values.items() if value is not None}


_CHANGE: Final[dict[str, Any]] = {"permission": CHANGE, "protected": True}
_WRITE_MARGIN: Final = Integer(
    description="Seconds for which a write that has left a node may still reach the storage. Initially 5.",
    minimum=MIN_WRITE_MARGIN,
    maximum=MAX_WRITE_MARGIN,
    optional=True,
)
_NODE: Final = Object(
    properties={
        "node": String(description="The node."),
        "state": String(
            description="'idle': its LRM holds no lock.", enum=("fast", "standard", "idle", "offline")
        ),
        "fence-wait": Integer(description="Seconds from its failure to the recovery of its guests."),
        "timeout": Integer(description="Its short watchdog timeout, in seconds.", optional=True),
        "reason": String(
            description="Why it has the standard timers although fast failover is on.", optional=True
        ),
        "status": String(description="All of this in one line."),
    }
)

STATUS: Final = Operation(
    method="GET",
    path="/cluster/ha/fast-failover",
    name="fast_failover",
    description="Show whether fast failover is on, and each node's times. Not available in Proxmox VE.",
    handler=_status,
    parameters={"write-margin": _WRITE_MARGIN},
    returns=Object(
        properties={
            "enabled": Boolean(description="Whether it is switched on."),
            "write-margin": Integer(description="The requested or configured margin, in seconds."),
            "timeout": Integer(description="The watchdog timeout with fast failover.", optional=True),
            "fence-wait": Integer(
                description="Seconds to a recovery with it, if the watchdog device accepts 5 s.",
                optional=True,
            ),
            "blocker": String(description="Why this cluster cannot use it.", optional=True),
            "paused": String(description="The planned work for which it is paused.", optional=True),
            "price": String(description="What to accept before switching it on."),
            "warnings": Array(description="What makes it riskier in this cluster.", items=String()),
            "nodes": Array(description="What is in force now.", items=_NODE),
        }
    ),
    permission=Check("/", ("Sys.Audit",)),
    protected=True,
)
SWITCH: Final = Operation(
    method="PUT",
    path=STATUS.path,
    name="set_fast_failover",
    description="Switch fast failover on or off, with the QDevice's timeouts. Not available in Proxmox VE.",
    handler=_switch,
    parameters={"enabled": Boolean(description="Whether to use it."), "write-margin": _WRITE_MARGIN},
    returns=String(description="Identifier of the task."),
    **_CHANGE,
)
PAUSE: Final = Operation(
    method="POST",
    path="/cluster/ha/status/pause-fast-failover",
    name="pause_fast_failover",
    description="Give all nodes the standard timers for a while. Not available in Proxmox VE.",
    handler=_pause,
    parameters={
        "seconds": Integer(
            description="The duration. Replaces that of this node's pause with the same reason; 0 ends it.",
            minimum=0,
            maximum=MAX_PAUSE_SECONDS,
            default=PAUSE_SECONDS,
            optional=True,
        ),
        "reason": String(
            description="Shown in the status.", pattern=r"[ -~]{1,80}", default="planned work", optional=True
        ),
    },
    **_CHANGE,
)

OPERATIONS: Final = [STATUS, SWITCH, PAUSE]
