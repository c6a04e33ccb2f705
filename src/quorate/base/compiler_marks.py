"""Annotations for mypyc (decision 51) that add no runtime dependency."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    # For classes whose rules tests override: @mypyc_attr(allow_interpreted_subclasses=True)
    from mypy_extensions import mypyc_attr as mypyc_attr
else:
    Kind = TypeVar("Kind")

    def mypyc_attr(**_: bool) -> Callable[[Kind], Kind]:
        """Return a no-op decorator; only the compiler interprets the arguments."""
        return lambda kind: kind
