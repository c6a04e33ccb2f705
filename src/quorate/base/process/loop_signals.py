"""Signal handlers for the main coroutine of an asyncio daemon."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager


@contextmanager
def handling_signals(handlers: Mapping[int, Callable[[], object]]) -> Iterator[None]:
    for number, handler in handlers.items():
        asyncio.get_running_loop().add_signal_handler(number, handler)
    try:
        yield
    finally:
        # asyncio closes its wakeup socket before it removes the handlers, so that a second SIGTERM
        # in between would log a traceback.
        signal.set_wakeup_fd(-1)
