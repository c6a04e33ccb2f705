"""Whether VMs run without root: the cluster's switch, and the exceptions for single VMs."""

from __future__ import annotations

from typing import Final

from quorate.api.operations.nodes.guest.common import host_of, refusing
from quorate.api.operations.nodes.qemu.common import ONE, PATH, checked_host
from quorate.base.errors import raising
from quorate.guests.core.errors import GuestError
from quorate.guests.qemu.config.changes import coming
from quorate.guests.qemu.config.configuration import config_lock, read_config
from quorate.guests.qemu.confinement import policy
from quorate.guests.qemu.run.runtime import is_confined, reason_unconfined, running_pid
from quorate.schema import ROOT_ONLY, Boolean, Check, Context, Object, Operation, String


def _cluster(ctx: Context) -> dict[str, int]:
    return {"enabled": int(policy.is_enabled(host_of(ctx).cfs))}


def _switch(ctx: Context, enabled: bool) -> None:
    with refusing():
        policy.set_enabled(host_of(ctx).cfs, enabled=enabled)


def _vm(ctx: Context, node: str, vmid: str) -> dict[str, str]:
    host, number = host_of(ctx), int(vmid)
    with refusing(), raising(GuestError, OSError, ValueError):
        reason = policy.reason_for_root(host, number, conf := coming(read_config(host, number)))
        found = {"mode": policy.mode_of(host.cfs, number).value, "next-start": _text(reason)}
        if refusal := policy.refusal(host, conf, is_confined=reason is None):
            found["next-start"] = f"refused: {refusal}"
    if running_pid(host.settings, number) is not None:
        is_root = not is_confined(host.settings, number)
        found["running"] = _text(reason_unconfined(host.settings, number) if is_root else None)
    return found


def _text(reason: str | None) -> str:
    return "confined" if reason is None else f"as root: {reason}"


def _set_mode(ctx: Context, node: str, vmid: str, mode: str) -> None:
    with refusing(), config_lock(host_of(ctx), int(vmid)):  # or the VM could be destroyed meanwhile
        policy.set_mode(checked_host(ctx, vmid).cfs, int(vmid), policy.Mode(mode))


_ENABLED: Final = Boolean(description="Confine each VM that does not need root, from its next start.")
_MODE: Final = String(
    description="'auto' follows the cluster's setting. 'on' confines the VM even if it may need root.",
    enum=tuple(mode.value for mode in policy.Mode),
)

OPERATIONS: Final = [
    Operation(
        method="GET",
        path="/cluster/confinement",
        name="get_confinement",
        description="Show whether VMs run without root.",
        handler=_cluster,
        returns=Object(properties={"enabled": _ENABLED}),
        permission=Check("/", ("Sys.Audit",)),
    ),
    Operation(
        method="PUT",
        path="/cluster/confinement",
        name="set_confinement",
        description="Choose whether VMs run without root. A running VM changes when it restarts or migrates.",
        handler=_switch,
        parameters={"enabled": _ENABLED},
        permission=ROOT_ONLY,
        protected=True,
    ),
    Operation(
        method="GET",
        path=f"{PATH}/confinement",
        name="get_vm_confinement",
        description="Show whether a VM runs without root, now and from its next start.",
        handler=_vm,
        parameters=ONE,
        returns=Object(
            properties={
                "mode": _MODE,
                "running": String(description="'confined', or 'as root' with the reason.", optional=True),
                "next-start": String(
                    description="The same for its next start on this node, or 'refused: REASON'."
                ),
            }
        ),
        permission=Check("/vms/{vmid}", ("VM.Audit",)),
        protected=True,
        proxyto_node=True,
    ),
    Operation(
        method="PUT",
        path=f"{PATH}/confinement",
        name="set_vm_confinement",
        description="Confine a VM, or leave it root, whatever the cluster's setting is.",
        handler=_set_mode,
        parameters={**ONE, "mode": _MODE},
        permission=ROOT_ONLY,
        protected=True,
        proxyto_node=True,
    ),
]
