"""Cloud-init: what a guest learns at its first start, and new data for one that runs (guests 7.3)."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from quorate.access.crypt import CryptError, hash_password
from quorate.api.dispatch.caller import Caller
from quorate.api.operations.nodes.qemu.common import ONE, PATH, host_of
from quorate.api.operations.nodes.storage_access import authorize
from quorate.cfs.client import CfsError
from quorate.guests.power import GuestError
from quorate.guests.qemu.cloud_drive import dump
from quorate.guests.qemu.configuration import read_config
from quorate.guests.qemu.options import config_values
from quorate.guests.qemu.reconfigure import update_cloud_init
from quorate.guests.shown_config import HIDDEN
from quorate.schema import ApiError, Check, Context, Operation, String
from quorate.schema.properties import properties
from quorate.storage.access import Access

_HASH: Final = re.compile(r"\$(?:[156]|2[ay])\$.+\$.+")
"""What a caller has hashed already."""


def texts_of(options: Mapping[str, object]) -> dict[str, str]:
    """Options as the configuration keeps them: of a password the hash."""
    found = config_values(options)
    if (password := found.get("cipassword")) and not _HASH.fullmatch(password):
        try:
            found["cipassword"] = hash_password(password)
        except CryptError as err:
            raise ApiError(500, str(err)) from err
    return found


def _dump(ctx: Context, node: str, vmid: str, type: str) -> str:  # noqa: A002
    host, number = host_of(ctx), int(vmid)
    try:
        conf = dict(read_config(host, number).current.values)
        if snippet := properties(conf.get("cicustom", ""), "").get(type):
            authorize(ctx, snippet, Access.READ)
        # Not for 'meta': it holds only a checksum of the user data, which must match the guest's.
        if (
            type == "user"
            and "cipassword" in conf
            and not Caller.of(ctx).may(f"/vms/{vmid}", "VM.Config.Cloudinit")
        ):
            conf["cipassword"] = HIDDEN
        return dump(host, number, conf, type)
    except GuestError as err:
        raise ApiError(500, str(err)) from err


def _update(ctx: Context, node: str, vmid: str) -> None:
    try:
        update_cloud_init(host_of(ctx), int(vmid))
    except (GuestError, CfsError) as err:
        raise ApiError(500, str(err)) from err


OPERATIONS: Final = [
    Operation(
        method="GET",
        path=f"{PATH}/cloudinit/dump",
        name="cloudinit_generated_config_dump",
        description="Show the cloud-init data that the guest gets. The password is masked without"
        " VM.Config.Cloudinit; a snippet needs Datastore.Allocate on its storage.",
        handler=_dump,
        parameters={
            **ONE,
            "type": String(description="Which part of them.", enum=("meta", "network", "user")),
        },
        returns=String(description="The text."),
        permission=Check("/vms/{vmid}", ("VM.Audit",)),
        protected=True,
        proxyto_node=True,
    ),
    Operation(
        method="PUT",
        path=f"{PATH}/cloudinit",
        name="cloudinit_update",
        description="Regenerate the cloud-init drive, also while the VM runs. Every start does this too.",
        handler=_update,
        parameters=ONE,
        permission=Check("/vms/{vmid}", ("VM.Config.Cloudinit",)),
        protected=True,
        proxyto_node=True,
    ),
]
