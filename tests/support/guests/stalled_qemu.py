"""Stall a running QEMU."""

from __future__ import annotations

import contextlib
import errno
import os
import signal
import socket
import threading

from lab.waiting import wait_for
from quorate.guests.qemu.run.runtime import RuntimeFiles
from tests.support.guests.qemu_host import VMID


@contextlib.contextmanager
def stalled(host, pid, *, wake_after=None):
    """Stop QEMU, as a slow disk would, and fill its monitor's queue with clients that gave up."""
    os.kill(pid, signal.SIGSTOP)
    wait_for(lambda: ") T " in host.settings.at(f"/proc/{pid}/stat").read_text(), what="SIGSTOP", timeout=30)

    def connect():
        with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as client:
            return client.connect_ex(str(RuntimeFiles(host.settings, VMID).monitor))

    assert [connect() for _ in range(8)][-1] == errno.EAGAIN

    def wake():
        with contextlib.suppress(ProcessLookupError):
            os.kill(pid, signal.SIGCONT)

    timer = threading.Timer(wake_after or threading.TIMEOUT_MAX, wake)
    timer.start()
    try:
        yield
    finally:
        timer.cancel()
        timer.join()
        wake()
