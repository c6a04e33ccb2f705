"""Let Python run pending signal handlers. This module must not be compiled."""

from __future__ import annotations


def call_signal_handlers() -> None:
    """Enter the interpreter: handlers run only between bytecodes, and a compiled loop has none."""
