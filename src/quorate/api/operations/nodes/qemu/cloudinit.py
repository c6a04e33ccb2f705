"""Cloud-init: the guest's data, changes that have not reached its drive, and how its password is stored."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quorate.access.crypt import CryptError, check_password, hash_password
from quorate.api.dispatch.caller import Caller
from quorate.api.operations.nodes.guest.common import host_of, refusing
from quorate.api.operations.nodes.qemu.common import ONE, PATH
from quorate.api.operations.nodes.storage.access import authorize
from quorate.guests.core.config.api_view import HIDDEN
from quorate.guests.qemu.cloudinit.cloud_drive import differences, dump
from quorate.guests.qemu.cloudinit.cloud_init import PASSWORD_HASH, is_windows
from quorate.guests.qemu.cloudinit.cloud_options import check_plain_password
from quorate.guests.qemu.config.changes import coming
from quorate.guests.qemu.config.configuration import config_lock, read_config
from quorate.guests.qemu.config.reconfigure import update_cloud_init
from quorate.guests.qemu.options import config_values
from quorate.schema import (
    VERIFICATION_FAILED,
    ApiError,
    Array,
    Check,
    Context,
    Integer,
    Object,
    Operation,
    String,
)
from quorate.schema.properties import properties
from quorate.storage.access import Access


def texts_of(options: Mapping[str, object], old: Mapping[str, str] | None = None) -> dict[str, str]:
    """Return options as the config stores them, with the password hashed unless the guest is Windows.

    ``old``: the config that they change. Raises ApiError.
    """
    values, old = config_values(options), old or {}
    if password := values.get("cipassword"):
        try:
            if is_windows({**old, **values}):
                check_plain_password(password)
            else:
                values["cipassword"] = _hashed(password, old.get("cipassword", ""))
        except (CryptError, ValueError) as err:
            raise ApiError(400, VERIFICATION_FAILED, {"cipassword": str(err)}) from err
    return values


def _hashed(password: str, stored: str) -> str:
    """Keep the hash of an unchanged password: a new salt would change the guest's instance ID."""
    if PASSWORD_HASH.fullmatch(password):
        return password
    # Only our own kind of hash: a caller could store one whose rounds take hours.
    is_ours = stored.startswith("$5$") and stored.count("$") == 3
    return stored if is_ours and check_password(password, stored) else hash_password(password)


def _dump(ctx: Context, node: str, vmid: str, type: str) -> str:  # noqa: A002
    host, number = host_of(ctx), int(vmid)
    mask = None if Caller.of(ctx).may(f"/vms/{vmid}", "VM.Config.Cloudinit") else HIDDEN
    with refusing(), config_lock(host, number):
        conf = read_config(host, number).current.values
        if snippet := properties(conf.get("cicustom", ""), "").get(type):
            authorize(ctx, snippet, Access.READ)
        return dump(host, number, conf, type, password=mask)


def _pending(ctx: Context, node: str, vmid: str) -> list[dict[str, object]]:
    host, number = host_of(ctx), int(vmid)
    with refusing(), config_lock(host, number):
        file = read_config(host, number)
        options = differences(host, number, file.current.values, coming(file))
    entries = []
    for option in options:
        entry: dict[str, object] = {"key": option.key}
        is_secret = option.key == "cipassword"
        if option.written is not None:
            entry["value"] = HIDDEN if is_secret else option.written
        if option.configured is None:
            entry["delete"] = 1
        elif option.configured != option.written:
            entry["pending"] = HIDDEN if is_secret else option.configured
        entries.append(entry)
    return entries


def _update(ctx: Context, node: str, vmid: str) -> None:
    update_cloud_init(host_of(ctx), int(vmid))


OPERATIONS: Final = [
    Operation(
        method="GET",
        path=f"{PATH}/cloudinit",
        name="cloudinit_pending",
        description="List the cloud-init options on the drive, and the changes that have not reached it.",
        handler=_pending,
        parameters=ONE,
        returns=Array(
            items=Object(
                properties={
                    "key": String(description="The option."),
                    "value": String(description="The value on the drive.", optional=True),
                    "pending": String(description="The new value.", optional=True),
                    "delete": Integer(description="1 if the option was deleted.", optional=True),
                }
            )
        ),
        permission=Check("/vms/{vmid}", ("VM.Audit",)),
        protected=True,
        proxyto_node=True,
    ),
    Operation(
        method="GET",
        path=f"{PATH}/cloudinit/dump",
        name="cloudinit_generated_config_dump",
        description="Show the cloud-init data that the guest gets. The password is masked without"
        " VM.Config.Cloudinit; a snippet needs Datastore.Allocate on its storage.",
        handler=_dump,
        parameters={
            **ONE,
            "type": String(description="The part to show.", enum=("meta", "network", "user")),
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
