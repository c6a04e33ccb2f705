"""Makes the monitor of a confined QEMU behave like any other's, so that no caller has to know.

Where a command names a file, a socket, a tap or a program, root opens it and passes the descriptor. In
responses, the descriptors have their paths again. Raises what the monitor does, OSError, ValueError,
CfsError, CommandError and StorageError.
"""

from __future__ import annotations

import json
import os
import socket
import threading
from collections.abc import Callable, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Any, Final, Protocol

from quorate.base.process.commands import start
from quorate.base.settings import Settings
from quorate.guests.qemu.confinement.descriptors import (
    SET,
    FileSets,
    UnknownSetError,
    drive_options,
    file_node,
    note_writable,
)
from quorate.guests.qemu.confinement.jail import Jail
from quorate.guests.qemu.confinement.taps import tap_by_descriptors

CONNECT_TIMEOUT: Final = 30.0
_NODES: Final = "query-named-block-nodes"
_FORMATS: Final = ("raw", "qcow2", "vmdk")
_CLOSING: Final = ("blockdev-del", "eject", "blockdev-change-medium", "screendump")
"""After these, a set may be unused. Unplugged drives are followed by a query of the nodes."""

Arguments = Mapping[str, Any]
Send = Callable[[Arguments | None], Any]


class Channel(Protocol):
    """The open monitor, without this translation. It serves nobody else meanwhile."""

    def __call__(self, command: str, arguments: Arguments | None = None, fd: int | None = None) -> Any:
        """Run a command, with a descriptor attached."""


class Handover:
    def __init__(self, settings: Settings, vmid: int, channel: Channel, refused: type[Exception]) -> None:
        """``refused``: what the channel raises for an error of QEMU."""
        self._settings, self._vmid, self._channel, self._refused = settings, vmid, channel, refused
        self._jail, self._sets = Jail(settings, vmid), FileSets(settings, vmid)
        self._named: list[str] = []
        """The descriptors passed for the current command."""

    def execute(self, command: str, arguments: Arguments | None, send: Send) -> Any:
        """``send`` runs the command with other arguments."""
        if command in (_NODES, "query-block"):
            response = send(arguments)
            if command == _NODES:
                self._close_unused(response)
            return self._sets.with_paths(response)
        if command == "human-monitor-command":
            text = send(arguments)
            with suppress(UnknownSetError):  # only people read this
                return self._sets.with_path(text)
            return text
        given, self._named = arguments or {}, []
        if command == "migrate-incoming" and given["uri"].startswith("unix:"):
            with self._jail.listening(Path(given["uri"].removeprefix("unix:"))):
                return send(arguments)
        try:
            response = send(self._translated(command, given) if arguments else arguments)
        except (self._refused, OSError):
            self._take_back(command)
            raise
        if command in _CLOSING:
            self._close_unused(self._channel(_NODES, {"flat": True}))
        return response

    def drive(self, options: dict[str, str]) -> dict[str, str]:
        """Return the options for ``drive_add``, which must follow on this connection."""
        return drive_options(self._settings, self._vmid, options, self._provide)

    def unpassed_nodes(self) -> list[Any]:
        """Return the nodes whose file or server QEMU has opened itself."""
        nodes = self._channel(_NODES, {"flat": True})
        return [node for node in nodes if node["drv"] not in _FORMATS and not SET.fullmatch(node["file"])]

    def _translated(self, command: str, given: Arguments) -> Arguments:
        if command == "blockdev-add":
            return self._node(given, "raw")
        if command == "blockdev-change-medium" and given["filename"].startswith("rbd:"):
            return {**given, "filename": self.drive({"file": given["filename"]})["file"]}
        if command == "blockdev-change-medium":
            node = file_node(given["filename"], os.O_RDONLY, self._provide)
            return {**given, "filename": f"json:{json.dumps({'file': node})}"}
        if command == "screendump":
            Path(given["filename"]).write_bytes(b"")
            return {**given, "filename": self._provide(given["filename"], os.O_WRONLY)}
        if command == "netdev_add" and given["type"] == "tap":
            options = tap_by_descriptors(given, self._pass)
            self._jail.copy_vhost_limit()
            return options
        if command == "object-add" and "mem-path" in given:
            return _anonymous_huge_pages(given)
        if command == "nbd-server-start" and given["addr"]["type"] == "unix":
            self._listen(Path(given["addr"]["data"]["path"]))
            return {**given, "addr": {"type": "fd", "data": {"str": "server"}}}
        if command == "object-add" and given["qom-type"] == "tls-creds-psk":
            self._jail.give("etc/migration/keys.psk", Path(given["dir"], "keys.psk").read_bytes())
            return {**given, "dir": "/etc/migration"}
        if command in ("migrate", "migrate-incoming"):
            return {**given, "uri": self._stream(given["uri"], is_incoming=command != "migrate")}
        return given

    def _node(self, options: Arguments, form: str) -> Arguments:
        """``form``: the driver above it."""
        if options["driver"] in ("file", "host_device"):
            note_writable(self._settings, options["filename"], form)
            return {**options, "filename": self._provide(options["filename"], os.O_RDWR)}
        if options["driver"] == "rbd":
            from quorate.guests.qemu.confinement.ceph import limited_node
            from quorate.node.host import Host

            return limited_node(Host(settings=self._settings), self._jail, options)
        if options["driver"] == "nbd" and options["server"]["type"] == "unix":
            with socket.socket(socket.AF_UNIX) as connection:
                connection.settimeout(CONNECT_TIMEOUT)
                connection.connect(options["server"]["path"])
                connection.setblocking(True)
                self._pass("client", connection.fileno())
            return {**options, "server": {"type": "fd", "str": "client"}}
        if isinstance(child := options.get("file"), Mapping):
            return {**options, "file": self._node(child, options["driver"])}
        return options

    def _listen(self, path: Path) -> None:
        path.unlink(missing_ok=True)
        with socket.socket(socket.AF_UNIX) as listener:
            os.fchmod(listener.fileno(), 0o600)
            listener.bind(str(path))
            listener.listen()
            self._pass("server", listener.fileno())

    def _stream(self, uri: str, *, is_incoming: bool) -> str:
        scheme, _, target = uri.partition(":")
        if scheme == "unix":  # by path, since QEMU opens several connections
            self._jail.admit(Path(target))
        if scheme != "exec":
            return uri
        ours, theirs = socket.socketpair()
        with ours, theirs:
            argv = ["sh", "-c", target]
            program = start(argv, stdout=ours.fileno()) if is_incoming else start(argv, stdin=ours.fileno())
            threading.Thread(target=program.wait, name="reaper", daemon=True).start()
            self._pass("stream", theirs.fileno())
        return "fd:stream"

    def _pass(self, name: str, fd: int) -> None:
        self._channel("getfd", {"fdname": name}, fd)
        self._named.append(name)

    def _provide(self, path: str, mode: int) -> str:
        with ExitStack() as closing:
            number, fds = self._sets.open(path, mode, closing)
            for fd in fds:
                self._channel("add-fd", {"fdset-id": number}, fd)
        return f"/dev/fdset/{number}"

    def _take_back(self, command: str) -> None:
        """Close what was passed for a command that has failed."""
        for name in self._named:
            with suppress(self._refused):  # the command has used it up
                self._channel("closefd", {"fdname": name})
        if command in (*_CLOSING, "blockdev-add"):
            self._close_unused(self._channel(_NODES, {"flat": True}))

    def _close_unused(self, nodes: list[Any]) -> None:
        """A set must last as long as its node, which may open it again."""
        used = {int(number) for node in nodes for number in SET.findall(node["file"])}
        for number in self._sets.numbers() - used:
            with suppress(self._refused):  # a killed task had only recorded it
                self._channel("remove-fd", {"fdset-id": number})
            self._sets.forget(number)


def _anonymous_huge_pages(backend: Arguments) -> Arguments:
    """Take the pages without a file in hugetlbfs. A migration knows the memory only by the backend's ID."""
    options = {name: value for name, value in backend.items() if name != "mem-path"}
    size = os.statvfs(backend["mem-path"]).f_bsize
    return {**options, "qom-type": "memory-backend-memfd", "hugetlb": True, "hugetlbsize": size}
