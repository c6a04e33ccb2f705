"""``log`` of a container: an application's output, and how its init exited."""

from __future__ import annotations

from typing import Final

from quorate.api.operations.nodes.lxc.common import ONE, PATH, checked_host
from quorate.cfs.guest_records.identity import forget_older_local
from quorate.guests.lxc.run import output_log
from quorate.schema import ApiError, Array, Check, Context, Integer, Operation, String

DEFAULT_LINES: Final = 500
MAX_LINES: Final = 50_000
"""About what a full log holds."""


def _log(ctx: Context, node: str, vmid: str, lines: int = DEFAULT_LINES) -> list[str]:
    host = checked_host(ctx, vmid)
    try:
        forget_older_local(host.cfs, int(vmid))
        return output_log.read_lines(ctx.settings, int(vmid), lines)
    except OSError as err:
        raise ApiError(500, f"unable to read the log of CT {vmid}: {err}") from err


LOG: Final = Operation(
    method="GET",
    path=f"{PATH}/log",
    name="vm_log",
    description="Show a container's starts and exits on this node, and the output of its 'entrypoint'.",
    handler=_log,
    parameters={
        **ONE,
        "lines": Integer(
            description="Number of lines, from the end.",
            minimum=1,
            maximum=MAX_LINES,
            default=DEFAULT_LINES,
            optional=True,
        ),
    },
    returns=Array(items=String()),
    permission=Check("/vms/{vmid}", ("VM.Console",)),
    protected=True,
    proxyto_node=True,
)
OPERATIONS: Final = [LOG]
