"""The error of this package."""

from __future__ import annotations


class FenceError(Exception):
    """A fencing request was refused or failed. The message says why, and contains no secret."""
