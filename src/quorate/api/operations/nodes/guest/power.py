"""What stopping a VM and stopping a container share."""

from __future__ import annotations

from quorate.api.dispatch.caller import Caller
from quorate.api.operations.nodes.guest.common import host_of
from quorate.guests.workflows import actions
from quorate.schema import Context


def overrule_shutdowns(ctx: Context, vmid: str) -> None:
    """Abort the caller's shutdown and reboot tasks of the guest; with Sys.Modify on the node, everyone's."""
    may_abort_all = Caller.of(ctx).may(f"/nodes/{ctx.node}", "Sys.Modify")
    actions.abort_shutdowns(host_of(ctx), int(vmid), None if may_abort_all else ctx.user)
