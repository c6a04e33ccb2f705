"""The ``node`` parameter, separate from `nodes` so that commands need not import its operations."""

from __future__ import annotations

from typing import Final

from quorate.schema import String

NODE: Final = String(description="The cluster node name.", format="pve-node")
