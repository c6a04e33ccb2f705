"""``/nodes/{node}/startall``, ``stopall``: start and end of a node's guests (pvecm 10, guests 7.7, 8)."""

from __future__ import annotations

import os
import sys
import syslog
from collections.abc import Sequence
from functools import partial
from typing import Final

from quorate.api.operations.cluster.options import options_of
from quorate.api.operations.nodes.local_power import LocalPower
from quorate.api.operations.nodes.nodes import NODE
from quorate.base.clock import Clock
from quorate.cfs.client import Cfs, CfsError
from quorate.guests.bulk import cold_start, start_when_storages_come, stop_all
from quorate.guests.local import guests_on_storage, local_guests, managed_guests, remove_backup_locks
from quorate.guests.migration.recovery import settle_interrupted
from quorate.guests.power import NoGuests
from quorate.guests.startup import Group, LocalGuest, to_start, to_stop, worker_count
from quorate.node.host import Host
from quorate.schema import Boolean, Context, Integer, Named, Operation, Parameter, String
from quorate.schema.permissions import Rights, Values
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages
from quorate.tasks import Steps, start_worker, warn

DEFAULT_TIMEOUT: Final = 180
MAX_TIMEOUT: Final = 7200
MAX_WORKERS: Final = 64


class StartSteps(Steps):
    WAIT = "Wait for quorum"
    START = "Start the guests"


def _start(
    ctx: Context,
    node: str,
    force: bool = False,
    vms: list[str] | None = None,
    max_workers: int | None = None,
) -> str:
    def work(_upid: object) -> None:
        cfs, host = Cfs(ctx.settings), Host(settings=ctx.settings, node=ctx.node)

        def plan(only: set[int] | None) -> list[Group] | None:
            StartSteps.START.begin()
            try:
                for problem in Storages(host).mount_all().values():
                    _say(problem)
                remove_backup_locks(ctx.settings, cfs, ctx.node, warn)
                settle_interrupted(Host(settings=ctx.settings, node=ctx.node), warn)
                found, managed = local_guests(cfs, ctx.node, warn), managed_guests(cfs)
            except (CfsError, StorageError):
                if cfs.quorate():
                    raise
                return None
            return to_start(found, managed, force=force, only=only)

        def start(only: set[int] | None) -> list[LocalGuest]:
            return cold_start(
                partial(plan, only),
                LocalPower(host, ctx.user),
                workers=_workers(ctx, max_workers),
                quorate=cfs.quorate,
                say=_say,
                clock=Clock(),
            )

        def missing(guests: Sequence[LocalGuest]) -> set[str]:
            numbers = {guest.vmid for guest in guests}
            absent = Storages(host).mount_all() if guests else {}
            return {name for name in absent if numbers.intersection(guests_on_storage(cfs, name))}

        failed = start_when_storages_come(
            start(_numbers(vms)),
            missing,
            lambda guests: start({guest.vmid for guest in guests}),
            say=_say,
            clock=Clock(),
        )
        _tell_failed("start", failed)
        if vms is None:
            _tell_managed(cfs, host)

    return str(start_worker("startall", "", ctx.user, work, ctx.settings, steps=StartSteps))


def _stop(
    ctx: Context,
    node: str,
    vms: list[str] | None = None,
    force_stop: bool = True,
    timeout: int = DEFAULT_TIMEOUT,
    max_workers: int | None = None,
) -> str:
    def work(_upid: object) -> None:
        failed = stop_all(
            to_stop(local_guests(Cfs(ctx.settings), ctx.node, warn), only=_numbers(vms)),
            LocalPower(Host(settings=ctx.settings, node=ctx.node), ctx.user),
            workers=_workers(ctx, max_workers),
            timeout=timeout,
            force=force_stop,
            say=_say,
            clock=Clock(),
        )
        _tell_failed("stop", failed)
        if not failed:
            syslog.syslog(syslog.LOG_INFO, f"<{ctx.user}> all VMs and CTs stopped")

    return str(start_worker("stopall", "", ctx.user, work, ctx.settings))


def _tell_failed(verb: str, failed: Sequence[LocalGuest]) -> None:
    """End the task with a warning, not with an error: the other guests were handled."""
    if failed:
        warn(f"{len(failed)} of the guests did not {verb}: {', '.join(guest.label for guest in failed)}")


def _tell_managed(cfs: Cfs, host: Host) -> None:
    """Guests that run nowhere, since each leaves them to the other."""
    managed, power = managed_guests(cfs, started=True), NoGuests(host.settings)
    power.begin()
    left = [
        guest.label
        for guest in local_guests(cfs, host.node, lambda _: None)
        if guest.vmid in managed and not guest.template and not power.is_running(guest)
    ]
    if left:
        warn(
            f"not started, since no HA manager is available: {', '.join(left)}."
            " Remove them from HA to have them started with the node"
        )


def _say(text: str) -> None:
    print(text, file=sys.stderr, flush=True)


def _numbers(vms: list[str] | None) -> set[int] | None:
    return {int(vmid) for vmid in vms} if vms else None


def _workers(ctx: Context, asked: int | None) -> int:
    configured = options_of(ctx.settings).get("max_workers")
    return worker_count(asked, configured if isinstance(configured, int) else None, os.cpu_count() or 1)


def _may_power(rights: Rights, values: Values) -> bool:
    if rights.may("/", "VM.PowerMgmt"):
        return True
    vms = values.get("vms")
    named = vms if isinstance(vms, list) else []
    return bool(named) and all(rights.may(f"/vms/{vmid}", "VM.PowerMgmt") for vmid in named)


# -- declarations ---------------------------------------------------------------------------------------

_PERMISSION: Final = Named(
    "/, VM.PowerMgmt",
    "VM.PowerMgmt on /, or on /vms/ID for every guest in 'vms'",
    _may_power,
    frozenset({"vms"}),
)
_COMMON: Final[dict[str, Parameter]] = {
    "node": NODE,
    "vms": String(description="Only these guests.", format="pve-vmid-list", optional=True),
    "max-workers": Integer(
        description=(
            "Number of guests handled in parallel. Default: the cluster option 'max_workers', otherwise "
            "the number of CPUs minus one, up to 8."
        ),
        minimum=1,
        maximum=MAX_WORKERS,
        optional=True,
    ),
}
_UPID: Final = String(description="Identifier of the task.")

OPERATIONS: Final = [
    Operation(
        method="POST",
        path="/nodes/{node}/startall",
        name="startall",
        description=(
            "Start the node's guests with 'onboot', in the order of their 'startup' option, as soon as "
            "the cluster has quorum. The task ends with a warning if some did not start. This version cannot "
            "start containers."
        ),
        handler=_start,
        parameters={
            **_COMMON,
            "force": Boolean(description="Also start guests without 'onboot'.", default=False, optional=True),
        },
        returns=_UPID,
        permission=_PERMISSION,
        protected=True,
        proxyto_node=True,
    ),
    Operation(
        method="POST",
        path="/nodes/{node}/stopall",
        name="stopall",
        description=(
            "Shut down all running guests of the node, in reverse order. The task ends with a warning if "
            "some did not stop. This version cannot shut down containers."
        ),
        handler=_stop,
        parameters={
            **_COMMON,
            "force-stop": Boolean(
                description="Stop guests that do not shut down in time.", default=True, optional=True
            ),
            "timeout": Integer(
                description="Shutdown timeout in seconds, for guests without their own.",
                minimum=0,
                maximum=MAX_TIMEOUT,
                default=DEFAULT_TIMEOUT,
                optional=True,
            ),
        },
        returns=_UPID,
        permission=_PERMISSION,
        protected=True,
        proxyto_node=True,
    ),
]
