"""Pauses the garbage collector while a daemon loads its modules."""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def loading_modules() -> Iterator[None]:
    """Exempt all objects so far from collection. Use it once, at the start of a process.

    Imports create many objects and little garbage. And in a fork, a collection would copy every shared page.
    """
    gc.disable()
    try:
        yield
    finally:
        gc.freeze()
        gc.enable()
