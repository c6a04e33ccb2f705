"""The error of this package."""

from __future__ import annotations

from quorate.base.errors import QuorateError


class FenceError(QuorateError):
    """A fencing request was refused or failed. The message says why, and contains no secret."""
