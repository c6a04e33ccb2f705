"""What the operations on containers have in common: parameters, checks before a task, and the task itself."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import TYPE_CHECKING, Final

from quorate.api.operations.nodes.parameters import NODE
from quorate.api.operations.nodes.qemu.common import host_of, refusing
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.managed import find_managed
from quorate.node.host import Host
from quorate.schema import Context, Parameter, String
from quorate.tasks import Steps, start_worker

if TYPE_CHECKING:
    from quorate.guests.core.ha_requests import ManagedGuest

PATH: Final = "/nodes/{node}/lxc/{vmid}"
VMID: Final = String(description="ID of the container.", format="pve-vmid")
ONE: Final[dict[str, Parameter]] = {"node": NODE, "vmid": VMID}


def run_task(
    ctx: Context,
    kind: str,
    vmid: str,
    work: Callable[[Host, int], object],
    *,
    quorum: bool = False,
    exists: bool = True,
    steps: type[Steps] | None = None,
    keep: Collection[int] = (),
) -> str:
    """Start a task for a container of this node, after the checks of `checked_host`."""
    host, number = checked_host(ctx, vmid, quorum=quorum, exists=exists), int(vmid)
    return str(
        start_worker(kind, vmid, ctx.user, lambda _: work(host, number), ctx.settings, steps=steps, keep=keep)
    )


def checked_host(ctx: Context, vmid: str, *, quorum: bool = False, exists: bool = True) -> Host:
    """Return this node, after checking that it has quorum and owns the container. Raises ApiError."""
    host = host_of(ctx)
    with refusing():
        if quorum:
            host.cfs.require_quorate()
        if exists:
            ConfigStore(host, int(vmid), "lxc").read_content()
    return host


def ha_resource(ctx: Context, vmid: str) -> ManagedGuest | None:
    """Return the container's HA resource if HA manages it. Raises ApiError."""
    with refusing():
        return find_managed(host_of(ctx), "lxc", int(vmid))
