"""The files of power fencing."""

from __future__ import annotations

from typing import Final

POWERED_OFF_DIR: Final = "ha/powered-off"
