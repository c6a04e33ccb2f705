"""A second process that cleans up if the process doing an operation is killed."""

from __future__ import annotations

import os
import signal
import sys
import traceback
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import NoReturn

Errors = type[Exception] | tuple[type[Exception], ...]


@contextmanager
def watched(recover: Callable[[], object], *, handled: Errors, log: Callable[[str], None]) -> Iterator[None]:
    """Run ``recover`` in a forked process if this one dies in the block, or leaves it with an exception
    that is not a ``handled``.

    The watcher inherits all file locks and holds them until it exits. Open no QMP connection before.
    """
    reader, writer = os.pipe()
    sys.stdout.flush()
    pid = os.fork()
    if pid == 0:
        os.close(writer)
        _watch(reader, recover, handled, log)
    os.close(reader)
    is_done = False
    try:
        yield
        is_done = True
    except handled:
        is_done = True
        raise
    finally:
        if is_done:
            with suppress(BrokenPipeError):
                os.write(writer, b".")
        os.close(writer)
        os.waitpid(pid, 0)


def _watch(
    reader: int, recover: Callable[[], object], handled: Errors, log: Callable[[str], None]
) -> NoReturn:
    status = 1
    try:
        os.setsid()  # stopping a task signals its whole process group
        for number in (signal.SIGTERM, signal.SIGINT, signal.SIGHUP):
            signal.signal(number, signal.SIG_IGN)
        if not os.read(reader, 1):
            recover()
        status = 0
    except handled as err:
        log(f"ERROR: {err}")
    except BaseException:  # noqa: BLE001 - this process has no caller that could report it
        traceback.print_exc()
    finally:
        try:
            sys.stdout.flush()
        finally:
            os._exit(status)
