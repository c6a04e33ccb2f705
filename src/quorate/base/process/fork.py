"""The one place that forks, so that no child can return into its parent's code."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from socket import socket


def fork_child(main: Callable[[], int | None], *, close: Iterable[int | socket] = ()) -> int:
    """Run ``main`` in a child, and return the child's PID. Raises OSError.

    The child first closes ``close``, the parent's ends of pipes and sockets. It exits with the result of
    ``main``, or with 1 after an exception, and neither runs exit handlers nor flushes inherited output.
    """
    if pid := os.fork():
        return pid
    status = 1
    try:
        for end in close:
            os.close(end) if isinstance(end, int) else end.close()
        status = main() or 0
    except BaseException as err:  # noqa: BLE001 - this process has no caller that could report it
        sys.__excepthook__(type(err), err, err.__traceback__)
    finally:
        os._exit(status)


def detach() -> None:
    """In a child of `fork_child`: continue in a new session, as a child of init, which will reap it."""
    if os.fork():
        os._exit(0)
    os.setsid()
