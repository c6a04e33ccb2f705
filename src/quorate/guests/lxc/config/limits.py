"""A container's memory and CPU options as values of cgroup v2 files. Pure. Errors are ValueError."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from quorate.guests.lxc.config.options import DEFAULT_MEMORY

MIB: Final = 1 << 20
CPU_PERIOD: Final = 100_000
"""Microseconds."""
MIN_CPU_QUOTA: Final = 1000
"""The kernel refuses less."""
MAX_HIGH_MARGIN: Final = 128 * MIB
FILES: Final = {
    "memory": ("memory.max", "memory.high"),
    "swap": ("memory.swap.max",),
    "cpulimit": ("cpu.max",),
    "cpuunits": ("cpu.weight",),
}
"""By option. ``cores`` depends on the other containers: see `cpusets`."""


def cgroup_values(key: str, conf: Mapping[str, str]) -> dict[str, str]:
    """Return the content of each cgroup file for an option of `FILES`; its default if it is not set."""
    if key == "memory":
        limit = number(conf, key, DEFAULT_MEMORY) * MIB
        # Above memory.high the kernel reclaims and throttles, which postpones the OOM killer.
        values = [limit, limit - min(limit // 128, MAX_HIGH_MARGIN)]
        return dict(zip(FILES[key], map(str, values), strict=True))
    if key == "swap":
        return {"memory.swap.max": str(number(conf, key, 0) * MIB)}
    if key == "cpuunits":
        return {"cpu.weight": str(min(max(number(conf, key, 100), 1), 10_000))}
    text = conf.get(key, "0")
    if not re.fullmatch(r"[0-9]{1,5}(\.[0-9]*)?|\.[0-9]+", text):
        raise ValueError(f"{key}: '{text}' is not a number")
    quota = max(round(float(text) * CPU_PERIOD), MIN_CPU_QUOTA) if float(text) else "max"
    return {"cpu.max": f"{quota} {CPU_PERIOD}"}


def number(conf: Mapping[str, str], key: str, default: int) -> int:
    """Return an option that is a whole number."""
    text = conf.get(key, str(default))
    if not re.fullmatch(r"[0-9]{1,9}", text):
        raise ValueError(f"{key}: '{text}' is not a whole number")
    return int(text)
