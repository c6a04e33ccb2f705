"""What running guests say of themselves: VMs through their agent, containers through their network."""

from __future__ import annotations

from functools import partial
from typing import Final

from quorate.api.operations.nodes.nodes import NODE
from quorate.base.commands import CommandError, run_command
from quorate.cfs.client import Cfs, CfsError
from quorate.config.guest import GuestFile, path_of
from quorate.config.lines import decode
from quorate.guests.lxc.runtime import control_group, first_process, list_interfaces, parse_interfaces
from quorate.guests.qemu.command import agent_enabled
from quorate.guests.qemu.monitor import Monitor, MonitorError, RefusedError
from quorate.guests.qemu.runtime import running_pid
from quorate.schema import (
    AnyValue,
    ApiError,
    Array,
    Check,
    Context,
    Integer,
    Object,
    Operation,
    Parameter,
    String,
)

AGENT_SECONDS: Final = 10.0
"""An agent that is there answers at once; a guest that is booting has none yet."""
QUESTIONS: Final = {
    "get-fsinfo": "Mounted file systems",
    "get-host-name": "Host name",
    "get-osinfo": "Operating system",
    "get-time": "Time in nanoseconds since 1970",
    "get-timezone": "Time zone",
    "get-users": "Users who are logged in",
    "get-vcpus": "vCPUs",
    "info": "Version and commands of the agent",
    "network-get-interfaces": "Network interfaces with their addresses",
}
"""Commands of the agent that change nothing."""


def _ask_agent(question: str, ctx: Context, node: str, vmid: str) -> dict[str, object]:
    number = int(vmid)
    try:
        file = GuestFile(decode(Cfs(ctx.settings).read(path_of(ctx.node, "qemu", number))))
    except (FileNotFoundError, CfsError) as err:
        raise ApiError(500, f"unable to read the configuration of VM {vmid} - {err}") from err
    if not agent_enabled(file.current.values):
        raise ApiError(500, f"No QEMU guest agent configured: set 'agent' to 1 for VM {vmid} and restart it")
    if running_pid(ctx.settings, number) is None:
        raise ApiError(500, f"VM {vmid} is not running")
    try:
        with Monitor(ctx.settings, number, agent=True) as agent:
            return {"result": agent.execute(f"guest-{question}", seconds=AGENT_SECONDS)}
    except RefusedError as err:
        raise ApiError(500, f"the guest agent of VM {vmid} refused '{question}': {err.reason}") from err
    except MonitorError as err:
        raise ApiError(500, f"QEMU guest agent is not running - {err}") from err


def _container_interfaces(ctx: Context, node: str, vmid: str) -> list[dict[str, object]]:
    group = control_group(ctx.settings, int(vmid))
    pid = None if group is None else first_process(ctx.settings, group)
    if pid is None:
        return []
    try:
        return parse_interfaces(run_command(list_interfaces(pid)).stdout)
    except (CommandError, ValueError) as err:
        raise ApiError(500, f"unable to read the interfaces of container {vmid} - {err}") from err


# -- declarations ---------------------------------------------------------------------------------------

_ONE: Final[dict[str, Parameter]] = {"node": NODE, "vmid": String(description="Its ID.", format="pve-vmid")}

OPERATIONS: Final = [
    *(
        Operation(
            method="GET",
            path=f"/nodes/{{node}}/qemu/{{vmid}}/agent/{question}",
            name=question,
            description=f"{text}, as reported by the guest agent of a running VM.",
            handler=partial(_ask_agent, question),
            parameters=_ONE,
            returns=Object(properties={"result": AnyValue(description="The agent's answer.")}),
            permission=Check("/vms/{vmid}", ("VM.GuestAgent.Audit", "VM.GuestAgent.Unrestricted")),
            protected=True,
            proxyto_node=True,
        )
        for question, text in QUESTIONS.items()
    ),
    Operation(
        method="GET",
        path="/nodes/{node}/lxc/{vmid}/interfaces",
        name="ip",
        description="Network interfaces of a running container; empty if it does not run.",
        handler=_container_interfaces,
        parameters=_ONE,
        returns=Array(
            items=Object(
                properties={
                    "name": String(description="Its name in the container."),
                    "hwaddr": String(description="MAC address."),
                    "hardware-address": String(description="The same."),
                    "inet": String(description="An IPv4 address with its prefix.", optional=True),
                    "inet6": String(description="An IPv6 address with its prefix.", optional=True),
                    "ip-addresses": Array(
                        description="All addresses.",
                        items=Object(
                            properties={
                                "ip-address": String(description="The address."),
                                "prefix": Integer(description="Length of its prefix."),
                                "ip-address-type": String(description="Its family.", enum=("inet", "inet6")),
                            }
                        ),
                    ),
                }
            )
        ),
        permission=Check("/vms/{vmid}", ("VM.Audit",)),
        protected=True,
        proxyto_node=True,
    ),
]
