"""The status daemon's side of automatic ballooning: reads sizes and sets the targets that `balloon` plans."""

from __future__ import annotations

from collections.abc import Mapping

from quorate.config import node as node_config
from quorate.guests.core.config.sizing import MIB, current_section, virtual_machine
from quorate.guests.qemu.qmp.monitors import Monitors
from quorate.guests.qemu.run.balloon import DEFAULT_SHARES, DEFAULT_TARGET_PERCENT, BalloonRange, plan_targets
from quorate.node.usage import Space


def parse_range(vmid: int, config: str) -> BalloonRange | None:
    """Return a VM's limits, or None if it has a fixed size, ``shares: 0`` or a lock."""
    values, maximum = current_section(config), virtual_machine(vmid, config).maxmem
    minimum, shares = values.get("balloon", ""), values.get("shares", str(DEFAULT_SHARES))
    if "lock" in values or not (minimum.isdecimal() and shares.isdecimal()):
        return None
    if not (0 < int(minimum) * MIB < maximum and int(shares) > 0):
        return None
    return BalloonRange(minimum=int(minimum) * MIB, maximum=maximum, shares=int(shares))


def spare_memory(memory: Space, config: str) -> int:
    """Return the bytes between a node's usage and the ``ballooning-target`` in its config."""
    percent = node_config.parse(config)[0].values.get("ballooning-target")
    if not isinstance(percent, int):
        percent = DEFAULT_TARGET_PERCENT
    return memory.total * percent // 100 - memory.used


def adjust_balloons(monitors: Monitors, ranges: Mapping[int, BalloonRange], spare: int) -> None:
    """Run one round for these running VMs. A VM whose monitor does not respond keeps its size."""
    sizes = monitors.balloons(dict.fromkeys(ranges))
    # Unchanged targets too: a guest whose driver has not loaded yet would shrink to the one set at its start.
    monitors.balloons(plan_targets(spare, ranges, sizes))
