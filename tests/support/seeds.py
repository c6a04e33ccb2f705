"""Seeds: the same in every run that decides something; ``./dev test --search`` takes one that is new."""

from __future__ import annotations

import os

_GIVEN = int(os.environ.get("QUORATE_TEST_SEED", "0"))
FRESH = _GIVEN != 0


def seed_of_run(fixed: int) -> int:
    """``fixed``, or that of the run."""
    return _GIVEN or fixed
