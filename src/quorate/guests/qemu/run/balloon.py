"""Automatic ballooning: how much memory each VM gets next. Pure.

A VM always stays between its minimum and its maximum. While the node has memory to spare no VM shrinks, and
while it lacks memory no VM grows. What VMs have above their minimum tends towards the ratio of their shares.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quorate.base.dataclass import dataclass

MIB: Final = 1 << 20
DEFAULT_SHARES: Final = 1000
DEFAULT_TARGET_PERCENT: Final = 80
"""Memory usage of the node up to which VMs grow."""
MIN_STEP: Final = 100 * MIB
STEPS: Final = 20
"""A round changes a VM by `MIN_STEP` or a twentieth of its maximum at most, so that its guest can follow."""
TOLERANCE: Final = 16 * MIB
"""A node that is this close to its target is left alone; otherwise guests would never settle."""
_BISECTIONS: Final = 64


@dataclass(frozen=True, slots=True, kw_only=True)
class BalloonRange:
    """The configured limits of a VM in bytes, and its weight (above 0)."""

    minimum: int
    maximum: int
    shares: int = DEFAULT_SHARES


def plan_targets(spare: int, ranges: Mapping[int, BalloonRange], sizes: Mapping[int, int]) -> dict[int, int]:
    """Return the next size in bytes of each VM in ``sizes``, which holds the current ones.

    ``spare``: bytes that the node may still use before it reaches its target; negative above the target.
    """
    sizes = {vmid: _clamp(size, ranges[vmid].minimum, ranges[vmid].maximum) for vmid, size in sizes.items()}
    if abs(spare) <= TOLERANCE:
        return sizes
    # A VM at its maximum may have no balloon driver, so the others do not count on it to shrink.
    ballooned = {vmid: size for vmid, size in sizes.items() if size < ranges[vmid].maximum}
    goals = _divide(spare, ranges, sizes) | _divide(spare, ranges, ballooned)
    steps = {vmid: max(MIN_STEP, ranges[vmid].maximum // STEPS) for vmid in sizes}
    return {vmid: _clamp(goals[vmid], size - steps[vmid], size + steps[vmid]) for vmid, size in sizes.items()}


def _divide(spare: int, ranges: Mapping[int, BalloonRange], sizes: Mapping[int, int]) -> dict[int, int]:
    """Return the sizes that use up ``spare``, by searching for the largest amount per share that fits."""

    def goal(vmid: int, bytes_per_share: float) -> int:
        limits, size = ranges[vmid], sizes[vmid]
        low, high = (size, limits.maximum) if spare > 0 else (limits.minimum, size)
        return _clamp(limits.minimum + round(bytes_per_share * limits.shares), low, high)

    budget = sum(sizes.values()) + spare
    fits, too_much = 0.0, float(max((ranges[vmid].maximum for vmid in sizes), default=0))
    for _ in range(_BISECTIONS):
        middle = (fits + too_much) / 2
        if sum(goal(vmid, middle) for vmid in sizes) <= budget:
            fits = middle
        else:
            too_much = middle
    return {vmid: goal(vmid, fits) for vmid in sizes}


def _clamp(value: int, low: int, high: int) -> int:
    return min(max(value, low), high)
