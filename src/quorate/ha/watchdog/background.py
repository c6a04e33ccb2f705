"""Runs writes that may block (journal, disk) in threads, so that they cannot starve the watchdog."""

from __future__ import annotations

import threading
from collections import deque
from collections.abc import Callable
from typing import Final, Generic, TypeVar

STACK_BYTES: Final = 256 * 1024
"""The multiplexer locks its memory, so the default of 8 MiB per thread would be resident."""

T = TypeVar("T")


class BackgroundWriter(Generic[T]):
    """Calls ``write`` for each item in order. Beyond ``backlog`` waiting items, the oldest is dropped."""

    def __init__(
        self, write: Callable[[T], object], on_error: Callable[[OSError], None], backlog: int
    ) -> None:
        self._write = write
        self._on_error = on_error
        self._items: deque[T] = deque(maxlen=backlog)
        self._changed = threading.Condition()
        self._busy = False
        previous = threading.stack_size(STACK_BYTES)
        threading.Thread(target=self._run, daemon=True).start()
        threading.stack_size(previous)

    def submit(self, item: T) -> None:
        with self._changed:
            self._items.append(item)
            self._changed.notify_all()

    def flush(self, timeout: float) -> None:
        with self._changed:
            self._changed.wait_for(lambda: not self._items and not self._busy, timeout)

    def _run(self) -> None:
        failing = False
        while True:
            with self._changed:
                self._busy = False
                self._changed.notify_all()
                self._changed.wait_for(lambda: self._items)
                item, self._busy = self._items.popleft(), True
            try:
                self._write(item)
                failing = False
            except OSError as err:
                if not failing:
                    self._on_error(err)
                failing = True
