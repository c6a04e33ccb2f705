"""A QEMU that exits while a client connects to its monitor."""

import asyncio
import json
import socket

import pytest
from qemu.qmp import QMPError

from quorate.guests.qemu.qmp.monitor import QmpClient

VERSION = {"qemu": {"major": 7, "minor": 2, "micro": 0}, "package": ""}


def test_connection_that_ends_after_the_greeting_raises_a_documented_error():
    async def connect():
        client = QmpClient("VM 100")
        client.negotiate, client.await_greeting = False, True
        ours, theirs = socket.socketpair()
        with ours:
            with theirs:
                theirs.sendall(json.dumps({"QMP": {"version": VERSION, "capabilities": []}}).encode() + b"\n")
            await client.connect(ours)

    with pytest.raises((QMPError, EOFError)):
        asyncio.run(connect())
