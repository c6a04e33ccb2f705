"""The IPC service, in this process."""

from __future__ import annotations

import logging
import os
import socket

from quorate.ipc import codec
from quorate.pmxcfs.base.loop import Loop
from quorate.pmxcfs.ipc.server import IpcServer


def test_a_client_that_is_gone_when_its_turn_comes_is_no_trouble(tmp_path, caplog):
    loop = Loop()
    name = f"test-{os.getpid()}-gone"
    log = logging.getLogger("quorate.test")
    server = IpcServer(
        loop, lambda peer, data: (0, b""), gid=0, directory=tmp_path / "ipc", log=log, service=name
    )
    server.start()
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as client:
        client.setsockopt(socket.SOL_SOCKET, socket.SO_PASSCRED, 1)
        client.connect(codec.address(name))
        client.send(codec.pack_hello())
    seen = []

    def look():
        seen.append(server.clients)
        loop.call_later(0.001, look if seen[-1] or len(seen) < 10 else loop.stop)

    look()
    loop.run()
    server.stop()
    assert seen[-1] == 0
    assert caplog.records == []


def test_whoever_was_not_reached_in_a_round_has_his_turn_in_the_next(tmp_path):
    """Though nobody asks anything more: he may wait for the rest of his answer."""
    now = 0.0
    served = []

    class Client:
        def serve(self, until):
            nonlocal now
            served.append(self)
            now = until

    loop = Loop(lambda: now)
    log = logging.getLogger("quorate.test")
    server = IpcServer(loop, lambda peer, data: (0, b""), gid=0, directory=tmp_path / "ipc", log=log)
    clients = [Client() for _ in range(3)]
    for client in clients:
        server.line_up(client)
    for _ in range(4):
        loop.run_once(0.0)
    assert served == clients
    loop.close()
