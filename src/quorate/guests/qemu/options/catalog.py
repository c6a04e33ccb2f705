"""All VM options in one table. Pure."""

from __future__ import annotations

from typing import Final

from quorate.guests.qemu.options import cloud_init, compute, devices, disks, general, network, system
from quorate.schema.parameters import Parameters

OPTIONS: Final[Parameters] = {
    name: declared
    for topic in (general, system, compute, disks, network, devices, cloud_init)
    for name, declared in topic.OPTIONS.items()
}
"""The options as the API and `qm` take them."""
