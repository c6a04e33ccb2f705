"""``pvesh guest-action USER ACTION TYPE VMID JSON``: one guest's part of a bulk action. Internal.

It runs the guest's own API operation, so that its permission checks apply to USER, and waits for the task.
"""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Final

from quorate.api.dispatch.caller import Caller
from quorate.api.dispatch.calls import run_operation
from quorate.api.operations.all import make_router
from quorate.base.settings import Settings
from quorate.cli.framework.taskoutput import FAILED, follow
from quorate.guests.core.startup import LocalGuest
from quorate.guests.workflows.cluster_actions import Action
from quorate.guests.workflows.node_actions import LocalPower
from quorate.node.host import Host
from quorate.schema import ApiError, Context
from quorate.schema.permissions import ROOT
from quorate.tasks import TaskStore, Upid, local_node, warn
from quorate.tasks.log import task_warnings

USAGE: Final = "usage, as root: pvesh guest-action USER ACTION TYPE VMID JSON"


def run(argv: Sequence[str], settings: Settings) -> int:
    """Run the action and wait for its task; return the exit status."""
    try:
        user, verb, kind, vmid, text = argv
        action, guest, options = Action(verb), LocalGuest(vmid=int(vmid), kind=kind), dict(json.loads(text))
    except (ValueError, TypeError):
        return _fail(USAGE)
    if os.geteuid() != 0:
        return _fail(USAGE)
    try:
        upid = _start_task(Context(settings=settings, user=user, node=local_node()), action, guest, options)
    except ApiError as err:
        return _fail(" ".join([err.message, *(f"{key}: {why}" for key, why in (err.errors or {}).items())]))
    print(f"{guest.label}: {upid or 'nothing to do'}", flush=True)
    if upid is None:
        return 0
    with Path(os.devnull).open("w") as discarded:
        status = follow(upid, settings, discarded)
    if action is Action.SHUTDOWN and not status:  # the bulk task has to show a kill
        for text in task_warnings(TaskStore(settings).log_path(upid)):
            warn(f"{guest.label}: {text}")
    return status


def _start_task(
    ctx: Context, action: Action, guest: LocalGuest, options: Mapping[str, object]
) -> Upid | None:
    """Start the action's task. Return None if the guest is already in the requested state."""
    below = "migrate" if action is Action.MIGRATE else f"status/{action}"
    path = f"/nodes/{ctx.node}/{guest.kind}/{guest.vmid}/{below}"
    match = make_router(path).match("POST", path)
    values = {**options, **match.parameters}
    if ctx.user != ROOT and (refusal := match.operation.permission.refusal(Caller.of(ctx), values)):
        raise ApiError(403, f"Permission check failed ({refusal})")
    if action is Action.MIGRATE:
        is_done = options.get("target") == ctx.node
    else:
        power = LocalPower(Host(settings=ctx.settings, node=ctx.node), ctx.user)
        is_done = power.is_running(guest) == (action is Action.START)
    return None if is_done else Upid.parse(str(run_operation(match.operation, ctx, values)))


def _fail(message: str) -> int:
    print(message, file=sys.stderr)
    return FAILED
