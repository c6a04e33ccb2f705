"""Reading the time and waiting, as an object that tests replace."""

from __future__ import annotations

import time
from collections.abc import Callable
from typing import Final

from quorate.base.dataclass import dataclass

EARLIEST: Final = 1_672_531_200
"""The start of 2023. An earlier time means that the hardware clock has lost its battery."""


@dataclass(frozen=True, slots=True)
class Clock:
    now: Callable[[], float] = time.time
    monotonic: Callable[[], float] = time.monotonic
    sleep: Callable[[float], None] = time.sleep
