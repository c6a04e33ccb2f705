"""Wait for a task that a command started, streaming its log."""

from __future__ import annotations

import os
import signal
import sys
from typing import Final, TextIO

from quorate.base.process.waiting import wait_for_end
from quorate.base.settings import Settings
from quorate.tasks import TaskStore, Upid, status_kind, stop_task, task_status

POLL_SECONDS: Final = 0.1
CHUNK: Final = 65536
FAILED: Final = 255


def follow(upid: Upid, settings: Settings, stream: TextIO) -> int:
    """Copy the log to ``stream`` until the task exits; return 0, or 255 with the error on stderr.

    The log's final status line is not copied. Ctrl-C and SIGTERM stop the task.
    """
    store = TaskStore(settings)
    log = store.open_log(upid)
    held, previous = b"", signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        while True:
            running = upid.is_running()
            while data := os.read(log, CHUNK):
                *lines, held = (held + data).splitlines(keepends=True) or [b""]
                if held.endswith(b"\n") and not held.startswith(b"TASK "):
                    lines, held = [*lines, held], b""
                stream.write(b"".join(lines).decode("utf-8", "replace"))
                stream.flush()
            if not running:
                break
            wait_for_end(upid.pid, POLL_SECONDS)
    except KeyboardInterrupt:
        stop_task(upid, settings)
        if status_kind(task_status(store.log_path(upid))) == "unknown":
            print("interrupted: the task did not stop in time, and was killed", file=sys.stderr)
    finally:
        signal.signal(signal.SIGTERM, previous)
        os.close(log)
    status = task_status(store.log_path(upid))
    if held and not held.startswith(b"TASK "):
        stream.write(held.decode("utf-8", "replace"))
        stream.flush()
    if status == "OK" or status.startswith("WARNINGS: "):
        return 0
    print(status, file=sys.stderr, flush=True)
    return FAILED
