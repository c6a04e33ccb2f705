"""A console ends quietly when the person who looked at it goes away, or its VM."""

from __future__ import annotations

import socket
import subprocess
import sys
from contextlib import suppress

import pytest

RELAY = """
import socket, sys
from quorate.cli.commands.qm.terminal import relay
relay(socket.socket(fileno=int(sys.argv[1])), b"")
"""


@pytest.mark.parametrize("away", ["client", "vm"])
def test_either_side_goes_away_in_the_middle(away: str) -> None:
    client, theirs = socket.socketpair()
    vm, display = socket.socketpair()
    with client, theirs, vm, display:
        command = [sys.executable, "-c", RELAY, str(display.fileno())]
        program = subprocess.Popen(
            command, stdin=theirs, stdout=theirs, stderr=subprocess.PIPE, pass_fds=[display.fileno()]
        )
        theirs.close()
        display.close()
        vm.sendall(b"picture")
        client.sendall(b"key")
        assert client.recv(7) == b"picture"
        assert vm.recv(3) == b"key"
        # What it has not read yet makes the connection's end an error for the other side
        leaves, stays = (client, vm) if away == "client" else (vm, client)
        stays.sendall(b"more")
        assert leaves.recv(1) == b"m"
        leaves.close()
        with suppress(BrokenPipeError):  # the program may have ended by now
            stays.sendall(b"still more")
        _, errors = program.communicate(timeout=60)
    assert (program.returncode, errors) == (0, b"")
