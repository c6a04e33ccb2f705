"""QEMU may send what was queued for the previous client before it greets the next one."""

import json
import socket
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from quorate.base.settings import Settings
from quorate.guests.qemu.qmp.monitor import state_of
from quorate.guests.qemu.run.runtime import RuntimeFiles

GREETING = {"QMP": {"version": {}, "capabilities": []}}


def serve(listener, stale):
    with listener.accept()[0] as connection:
        connection.sendall(f"{json.dumps(stale)}\n{json.dumps(GREETING)}\n".encode())
        while request := connection.recv(4096):
            response = {"id": json.loads(request)["id"], "return": {"status": "running"}}
            connection.sendall(f"{json.dumps(response)}\n".encode())


@pytest.mark.parametrize("stale", [{"event": "DEVICE_DELETED"}, {"return": {}, "id": "earlier"}])
def test_message_before_the_greeting_is_skipped(stale):
    with (
        TemporaryDirectory() as root,
        socket.socket(socket.AF_UNIX) as listener,
        ThreadPoolExecutor() as pool,
    ):
        settings = Settings(root=Path(root))
        path = RuntimeFiles(settings, 100).path("qmp")
        path.parent.mkdir(parents=True)
        listener.bind(str(path))
        listener.listen()
        pool.submit(serve, listener, stale)
        assert state_of(settings, 100) == "running"
