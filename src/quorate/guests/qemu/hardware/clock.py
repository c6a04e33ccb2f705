"""The guest's clocks and timers (vm-hardware 1). Pure."""

from __future__ import annotations

from collections.abc import Iterator

from quorate.guests.qemu.hardware.context import Vm
from quorate.guests.qemu.hardware.items import Item, Option


def clock(vm: Vm) -> Iterator[Item]:
    """Yield ``-rtc``."""
    if vm.flag("localtime", default=vm.windows > 0):
        yield Option("-rtc", "base=localtime")
