"""The identity that the firmware shows the guest: SMBIOS and the generation ID (vm-hardware 1). Pure."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.guests.qemu.hardware.context import Vm
from quorate.guests.qemu.hardware.items import Device, Item, Option


def smbios(vm: Vm) -> Iterator[Item]:
    """Yield ``-smbios`` and the ``vmgenid`` device."""
    if uuid := vm.options("smbios1").get("uuid"):
        yield Option("-smbios", f"type=1,uuid={uuid}")
    if (generation := vm.conf.get("vmgenid", "0")) != "0":
        yield Device("vmgenid", {"guid": "auto" if generation == "1" else generation})
