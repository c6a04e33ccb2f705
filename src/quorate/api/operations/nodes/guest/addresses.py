"""``/cluster/guest-addresses``: the static IP addresses in the configs of all guests, for the search."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

from quorate.api.dispatch.caller import Caller
from quorate.cfs.client import Cfs
from quorate.schema import All, Array, Context, Object, Operation, String
from quorate.schema.properties import property_parts

_OPTIONS: Final = [f"{name}{index}" for name in ("net", "ipconfig") for index in range(32)]


def _guest_addresses(ctx: Context) -> list[dict[str, object]]:
    cfs, caller = Cfs(ctx.settings), Caller.of(ctx).for_listing()
    guests = cfs.guests()
    return [
        {"id": f"{guests[vmid].kind}/{vmid}", "addresses": addresses}
        for vmid, options in sorted(cfs.guest_properties(_OPTIONS).items())
        if vmid in guests
        and caller.may(f"/vms/{vmid}", "VM.Audit")
        and (addresses := list(_static_addresses(options.values())))
    ]


def _static_addresses(options: Iterable[str]) -> Iterator[str]:
    for option in options:
        for key, value in property_parts(option):
            if key in ("ip", "ip6"):
                with suppress(ValueError):  # dhcp, auto or manual
                    yield str(ipaddress.ip_interface(value).ip)


OPERATIONS: Final = [
    Operation(
        method="GET",
        path="/cluster/guest-addresses",
        name="guest_addresses",
        description=(
            "List the static IP addresses of containers and those that cloud-init gives to VMs. "
            "Not available in Proxmox VE."
        ),
        handler=_guest_addresses,
        returns=Array(
            items=Object(
                properties={
                    "id": String(description="The guest as in /cluster/resources, e.g. qemu/100."),
                    "addresses": Array(items=String(description="An address without its prefix length.")),
                }
            )
        ),
        permission=All(note="Only guests with VM.Audit on /vms/ID are shown."),
    ),
]
