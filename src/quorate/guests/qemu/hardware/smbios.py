"""The identity that the firmware shows the guest: SMBIOS and the generation ID. Pure."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator, Mapping
from typing import Final

from quorate.config.guest import is_true
from quorate.guests.qemu.hardware.context import CommandLineError, Vm
from quorate.guests.qemu.hardware.items import Device, Item, Option, rendered

TEXT_FIELDS: Final = ("manufacturer", "product", "version", "serial", "sku", "family")
_UUID: Final = re.compile(r"[0-9A-Fa-f]{8}(-[0-9A-Fa-f]{4}){3}-[0-9A-Fa-f]{12}")


def smbios(vm: Vm) -> Iterator[Item]:
    """Yield ``-smbios`` and the ``vmgenid`` device."""
    try:
        fields = system_fields(vm.options("smbios1"))
    except ValueError as err:
        raise CommandLineError(f"'smbios1': {err}") from err
    if fields:
        yield Option("-smbios", ",".join(["type=1", *rendered(fields)]))
    if (generation := vm.conf.get("vmgenid", "0")) != "0":
        yield Device("vmgenid", {"guid": "auto" if generation == "1" else generation})


def system_fields(options: Mapping[str, str]) -> dict[str, str]:
    """Return the fields in the sub-keys of ``smbios1`` as the guest reads them. Raises ValueError."""
    is_encoded = is_true(options.get("base64"))
    fields = {key: options[key] for key in ("uuid", *TEXT_FIELDS) if options.get(key)}
    if "uuid" in fields and not _UUID.fullmatch(fields["uuid"]):
        raise ValueError(f"'{fields['uuid']}' is not a UUID")
    return {
        key: _decoded(key, text) if is_encoded and key != "uuid" else text for key, text in fields.items()
    }


def _decoded(key: str, text: str) -> str:
    """Bytes that are not UTF-8 reach the guest unchanged."""
    bare = text.rstrip("=")
    try:
        data = base64.b64decode(bare + "=" * (-len(bare) % 4), validate=True)
    except ValueError as err:
        raise ValueError(f"{key} is not in base64: encode it, or remove 'base64=1'") from err
    if b"\0" in data:
        raise ValueError(f"{key} contains a NUL byte once it is decoded")
    return data.decode(errors="surrogateescape")
