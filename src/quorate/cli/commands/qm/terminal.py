"""The commands of ``qm`` that connect a terminal, or standard input and output, to a running VM."""

from __future__ import annotations

import os
import re
import select
import socket
import sys
import termios
import tty
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, Final

from quorate.base.settings import Settings
from quorate.cli.commands.qm.declare import own_command
from quorate.cli.framework.commandtree import Command, CommandFailed, in_caller
from quorate.guests.qemu.config.configuration import read_config
from quorate.guests.qemu.qmp.monitor import Monitor, MonitorError, RefusedError, human_command
from quorate.guests.qemu.run.runtime import RuntimeFiles, running_pid
from quorate.node.host import Host
from quorate.schema import String

PASSWORD_VARIABLE: Final = "LC_PVE_TICKET"
"""An environment variable that SSH forwards and that other users cannot read."""
MAX_PASSWORD: Final = 8
"""VNC ignores any further characters."""
_PIECE: Final = 1 << 16


def console_commands(settings: Settings) -> Iterator[Command]:
    yield in_caller(
        own_command(
            settings,
            "terminal",
            "Open the serial console of a VM.",
            terminal,
            iface=String(
                description="Serial port. Default: the first one.",
                enum=tuple(f"serial{number}" for number in range(4)),
                optional=True,
            ),
            escape=String(
                description="Key that ends it: ^O, a number, or 0 for none.", default="^O", optional=True
            ),
        )
    )
    yield in_caller(own_command(settings, "monitor", "Type commands of QEMU's monitor.", monitor))
    text = "Connect standard input and output to the display of a VM. For programs."
    yield in_caller(own_command(settings, "vncproxy", text, vnc_proxy))


def terminal(settings: Settings, params: dict[str, Any]) -> int:
    """``qm terminal``: the serial console."""
    vmid, wanted = int(params["vmid"]), params.get("iface")
    conf = read_config(Host(settings=settings), vmid).current.values
    port = wanted or next((f"serial{number}" for number in range(4) if f"serial{number}" in conf), None)
    if port is None:
        raise CommandFailed("unable to find a serial interface")
    if port not in conf:
        raise CommandFailed(f"serial interface '{port}' is not configured")
    if conf[port] != "socket":
        raise CommandFailed(f"wrong serial type on interface '{port}'")
    _require_running(settings, vmid)
    escape = parse_escape(str(params.get("escape", "^O")))
    hint = f" (press Ctrl+{chr(escape + 64)} to exit)" if 0 < escape < 32 else ""
    print(f"starting serial terminal on interface {port}{hint}", flush=True)
    with _connected(RuntimeFiles(settings, vmid).path(port), vmid, port) as connection, _raw_terminal():
        relay(connection, bytes([escape]) if escape else b"")
    return 0


def monitor(settings: Settings, params: dict[str, Any]) -> int:
    """``qm monitor``: an interactive prompt for QEMU's human monitor (HMP)."""
    vmid = int(params["vmid"])
    read_config(Host(settings=settings), vmid)
    _require_running(settings, vmid)
    print(f"Entering QEMU Monitor for VM {vmid} - type 'help' for help")
    while True:
        try:
            line = input("qm> ").strip()
        except EOFError:
            print()
            return 0
        if line in ("q", "quit"):
            return 0
        if line:
            try:
                print(human_command(settings, vmid, line), end="", flush=True)
            except MonitorError as err:
                print(f"ERROR: {err}", flush=True)


def vnc_proxy(settings: Settings, params: dict[str, Any]) -> int:
    """``qm vncproxy``: relay the display over stdin and stdout. The password comes from the environment."""
    vmid, password = int(params["vmid"]), os.environ.get(PASSWORD_VARIABLE)
    if not password:
        raise CommandFailed(f"{PASSWORD_VARIABLE} not set, VNC proxy without password is forbidden")
    _require_running(settings, vmid)
    try:
        with Monitor(settings, vmid) as connection:
            connection.execute("set_password", {"protocol": "vnc", "password": password[:MAX_PASSWORD]})
            connection.execute("expire_password", {"protocol": "vnc", "time": "+30"})
    except RefusedError as err:
        raise CommandFailed(f"VM {vmid} has no display for VNC: {err.reason}") from err
    except MonitorError as err:
        raise CommandFailed(str(err)) from err
    with _connected(RuntimeFiles(settings, vmid).display, vmid, "display") as connection_to_display:
        relay(connection_to_display, b"")
    return 0


def parse_escape(text: str) -> int:
    """Parse an escape character such as ``^O``, ``0x0f`` or ``15``; 0 means none. Raises CommandFailed."""
    if match := re.fullmatch(r"\^([\x40-\x7a])", text):
        return ord(match[1]) & 0x1F
    if re.fullmatch(r"0x[0-9a-fA-F]{1,2}|0{1,3}|[1-9][0-9]{0,2}", text) and (value := int(text, 0)) < 256:
        return value
    raise CommandFailed(f"invalid escape character definition: {text}")


def relay(connection: socket.socket, escape: bytes) -> None:
    """Relay bytes between stdin/stdout and a socket until either side closes or ``escape`` is typed."""
    with suppress(BrokenPipeError, ConnectionResetError):  # one side closed with unread data
        _relay(connection, escape)


def _relay(connection: socket.socket, escape: bytes) -> None:
    typing = True
    while True:
        ready, _, _ = select.select([connection.fileno(), *([0] if typing else [])], [], [])
        if 0 in ready:
            data = os.read(0, _PIECE)
            if escape and escape in data:
                return
            if data:
                connection.sendall(data)
            else:
                typing = False
                connection.shutdown(socket.SHUT_WR)
        if connection.fileno() in ready:
            data = connection.recv(_PIECE)
            if not data:
                return
            while data:
                data = data[os.write(1, data) :]


def _require_running(settings: Settings, vmid: int) -> None:
    if running_pid(settings, vmid) is None:
        read_config(Host(settings=settings), vmid)
        raise CommandFailed(f"VM {vmid} not running")


@contextmanager
def _connected(path: os.PathLike[str], vmid: int, what: str) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        try:
            connection.connect(os.fspath(path))
        except OSError as err:
            raise CommandFailed(f"unable to connect to the {what} of VM {vmid}: {err.strerror}") from err
        yield connection


@contextmanager
def _raw_terminal() -> Iterator[None]:
    """Put the terminal in raw mode, so that every key reaches the VM, including Ctrl-C."""
    if not sys.stdin.isatty():
        yield
        return
    before = termios.tcgetattr(0)
    tty.setraw(0)
    try:
        yield
    finally:
        termios.tcsetattr(0, termios.TCSADRAIN, before)
        print()
