"""The clone and destroy functions that each guest type had."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from quorate.base.dataclass import dataclass
from quorate.guests.core.bandwidth import Limit
from quorate.guests.core.cloning import CloneRequest
from quorate.guests.workflows.clone import clone_guest
from quorate.guests.workflows.container import Container
from quorate.guests.workflows.destroy import destroy_guest
from quorate.guests.workflows.virtual_machine import VirtualMachine
from quorate.node.host import Host


@dataclass(frozen=True, kw_only=True)
class CloneOptions:
    """``full``: None links what a template allows. ``node``: gets the clone; None for this one."""

    hostname: str | None = None
    description: str | None = None
    full: bool | None = None
    storage: str | None = None
    snapshot: str | None = None
    node: str | None = None
    limit: Limit | None = None


def clone_vm(host: Host, vmid: int, new: int, wanted: CloneRequest) -> None:
    clone_guest(VirtualMachine(host, vmid), new, wanted)


def clone_container(host: Host, vmid: int, new_vmid: int, options: CloneOptions) -> None:
    values = dict(vars(options))
    clone_guest(Container(host, vmid), new_vmid, CloneRequest(name=values.pop("hostname"), **values))


def destroy_vm(
    host: Host,
    vmid: int,
    *,
    skiplock: bool = False,
    unreferenced: bool = False,
    forget: Callable[[], None] = lambda: None,
    **options: Any,
) -> None:
    host.cfs.require_quorate()  # its callers expect NoQuorumError
    destroy_guest(
        VirtualMachine(host, vmid), skiplock=skiplock, unreferenced=unreferenced, forget=forget, **options
    )


def destroy_container(
    host: Host,
    vmid: int,
    *,
    unreferenced: bool = False,
    forget: Callable[[], None] = lambda: None,
    **options: Any,
) -> None:
    destroy_guest(Container(host, vmid), unreferenced=unreferenced, forget=forget, **options)
