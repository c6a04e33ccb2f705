"""The root of quorate's exceptions, and the conversion of one layer's errors into another's."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager


class QuorateError(Exception):
    """An expected failure. Its message is for the user: what was tried, why it failed, and what to do."""


class ClusterError(QuorateError):
    """An operation on a node or its cluster was refused or failed."""


@contextmanager
def raising(error: Callable[[str], Exception], *causes: type[Exception]) -> Iterator[None]:
    """Re-raise any of ``causes`` as ``error``, with the same message.

    The causes are explicit because some errors, such as a task's interrupt, must keep their type.
    """
    try:
        yield
    except causes as err:
        raise error(str(err)) from err
