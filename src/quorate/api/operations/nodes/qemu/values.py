"""Refuses bad values of VM options with status 400, before a task starts or a disk is copied."""

from __future__ import annotations

from collections.abc import Mapping

from quorate.guests.qemu.config.validation import value_problems
from quorate.schema import ApiError
from quorate.schema.parameters import VERIFICATION_FAILED


def refuse_bad_values(values: Mapping[str, str], old: Mapping[str, str]) -> None:
    """Raise ApiError with the problem of each bad value. ``old``: the config that they change."""
    if problems := value_problems(values, old):
        raise ApiError(400, VERIFICATION_FAILED, problems)
