"""A container's console (guests 9.4). It is not forwarded: another node is reached by SSH."""

from __future__ import annotations

from dataclasses import replace
from typing import Final, NoReturn

from quorate.api.operations.nodes.console import OPENED, ssh_to
from quorate.api.operations.nodes.guest.common import host_of, refusing
from quorate.api.operations.nodes.lxc.common import ONE, PATH
from quorate.api.operations.nodes.qemu.console import PRIVILEGE, TASK, WEBSOCKET
from quorate.base.process.commands import own_command
from quorate.console.command import member_terminal
from quorate.console.session import open_console
from quorate.guests.core.config.store import ConfigStore
from quorate.schema import ApiError, Boolean, Check, Context, Integer, Object, Operation, String


def _terminal(ctx: Context, node: str, vmid: str) -> dict[str, object]:
    with refusing():
        ConfigStore(host_of(ctx), int(vmid), "lxc").read_content(node)
    arguments = ["console", vmid, "--escape", "none"]
    if node == ctx.node:
        argv = [*own_command("commands.pct.main"), *arguments]
    else:
        argv = member_terminal(ssh_to(ctx, node), ["pct", *arguments])
    console = open_console(
        ctx.settings, ctx.user, f"/vms/{vmid}", argv, privilege=PRIVILEGE, task=(TASK, vmid)
    )
    return {**console._asdict(), "upid": str(console.upid)}


def _refuse_vnc(ctx: Context, node: str, vmid: str, **_ignored: object) -> NoReturn:
    raise ApiError(
        501, f"VNC consoles are not supported: use a terminal, POST /nodes/{node}/lxc/{vmid}/termproxy"
    )


_CONSOLE: Final = Check("/vms/{vmid}", (PRIVILEGE,))

OPERATIONS: Final = [
    Operation(
        method="POST",
        path=f"{PATH}/termproxy",
        name="termproxy",
        description="Open the console of a container, for 'vncwebsocket' on the same API server within 10 s.",
        handler=_terminal,
        parameters=ONE,
        returns=Object(properties=OPENED),
        permission=_CONSOLE,
        protected=True,
    ),
    Operation(
        method="POST",
        path=f"{PATH}/vncproxy",
        name="vncproxy",
        description="Open the console over VNC. Not supported (status 501): use 'termproxy'.",
        handler=_refuse_vnc,
        parameters={
            **ONE,
            "websocket": Boolean(description="Whether the client uses a WebSocket.", optional=True),
            "width": Integer(description="Width of the screen.", minimum=16, maximum=4096, optional=True),
            "height": Integer(description="Height of the screen.", minimum=16, maximum=2160, optional=True),
        },
        returns=Object(
            properties={
                **OPENED,
                "cert": String(description="Certificate of the node."),
                "password": String(description="Password for this connection.", optional=True),
            }
        ),
        permission=_CONSOLE,
        protected=True,
    ),
    replace(
        WEBSOCKET,
        path=f"{PATH}/vncwebsocket",
        description=WEBSOCKET.description.replace("a VM", "a container"),
        parameters={**WEBSOCKET.parameters, **ONE},
    ),
]
