"""Orders from node to node, and what both do when the other one is silent. SSH is left out."""

from __future__ import annotations

import os
import sys
import time
from collections.abc import Callable

import pytest

from quorate.guests.migration import server, tunnel
from quorate.guests.migration.protocol import MigrationError, UnreachableError
from quorate.node.host import Host

ECHO = """
import json, sys
print("Welcome!\\ntunnel online", flush=True)
beats = 0
for line in sys.stdin:
    if line == "\\n":
        beats += 1
        continue
    order = json.loads(line)
    if order["cmd"] == "end":
        break
    if order["cmd"] == "refuse":
        print(json.dumps({"success": 0, "msg": "no space left"}), flush=True)
    else:
        print("a program says so\\n" + json.dumps({"success": 1, "value": beats}), flush=True)
"""


@pytest.fixture
def connect(monkeypatch: pytest.MonkeyPatch) -> Callable[[str], tunnel.Tunnel]:
    """A tunnel to a program instead of a node."""

    def made(program: str) -> tunnel.Tunnel:
        # What follows the last word of the command is ignored: options of SSH, the remote command
        words = [sys.executable, "-c", program, "n2"]
        monkeypatch.setattr("quorate.cluster.keys.ssh.member_command", lambda *_: words)
        return tunnel.Tunnel(Host(node="n1"), "n2", "10.0.0.2", 106)

    return made


def test_orders(connect: Callable[[str], tunnel.Tunnel], capsys: pytest.CaptureFixture[str]) -> None:
    found = connect(ECHO)
    assert found.ask("count", {}) == 0
    with pytest.raises(MigrationError, match=r"^no space left$"):
        found.ask("refuse", {})
    found.check()
    with pytest.raises(UnreachableError):
        found.ask("end", {})
    found.close()
    with pytest.raises(UnreachableError):
        found.check()
    said = capsys.readouterr()
    assert "[n2] a program says so" in said.out
    assert "Welcome!" in said.err


def test_the_target_hears_that_the_source_is_there(
    connect: Callable[[str], tunnel.Tunnel], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tunnel, "BEAT_SECONDS", 0.01)
    found = connect(ECHO)
    end = time.monotonic() + 30
    while found.ask("count", {}) < 3 and time.monotonic() < end:
        time.sleep(0.01)
    assert found.ask("count", {}) >= 3
    found.close()


@pytest.mark.timeout(30)
def test_the_target_does_not_wait_for_a_silent_source(monkeypatch: pytest.MonkeyPatch) -> None:
    read, write = os.pipe()
    with os.fdopen(read) as orders, os.fdopen(write, "w", buffering=1) as source:
        monkeypatch.setattr(sys, "stdin", orders)
        monkeypatch.setattr(server, "SILENCE_SECONDS", 1)
        source.write('\n{"cmd": "hold"}\n\n')
        assert list(server._orders()) == ['{"cmd": "hold"}\n']


SLOW = """
import json, sys, time
print("tunnel online", flush=True)
order = json.loads(sys.stdin.readline())
for _ in range(order["lines"]):
    time.sleep(0.1)
    print("allocating", flush=True)
time.sleep(order["silence"])
print(json.dumps({"success": 1, "value": "done"}), flush=True)
"""


def test_progress_extends_the_wait_for_an_answer(connect: Callable[[str], tunnel.Tunnel]) -> None:
    found = connect(SLOW)
    assert found.ask("start", {"lines": 40, "silence": 0}, seconds=3) == "done"
    found.close()


def test_late_answer_is_never_taken_for_the_next_one(connect: Callable[[str], tunnel.Tunnel]) -> None:
    found = connect(SLOW)
    with pytest.raises(UnreachableError, match="got timeout"):
        found.ask("start", {"lines": 0, "silence": 30}, seconds=0.1)
    with pytest.raises(UnreachableError, match="closed"):
        found.ask("drop", {})
