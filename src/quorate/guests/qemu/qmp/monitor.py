"""Commands to a running VM over its QMP monitor, one after the other. The protocol is qemu.qmp's.

    with Monitor(settings, 106) as monitor:
        monitor.execute("query-status")["status"]

A monitor serves one client at a time: others, such as the status daemon, wait until it is closed.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import secrets
import socket
from collections.abc import Coroutine, Iterator, Mapping
from functools import partial
from types import TracebackType
from typing import Any, Final, Self, TypeVar

from qemu.qmp import ExecuteError, Message, QMPClient, QMPError

from quorate.base.errors import QuorateError
from quorate.base.process.commands import CommandError
from quorate.base.process.waiting import wait_for_end
from quorate.base.settings import Settings
from quorate.cfs.errors import CfsError
from quorate.guests.core.task_groups import refuse_paused
from quorate.guests.qemu.agent.channel import AgentChannel
from quorate.guests.qemu.agent.protocol import AgentError, AgentRefusedError
from quorate.guests.qemu.confinement.descriptors import UnknownSetError
from quorate.guests.qemu.confinement.handover import Handover
from quorate.guests.qemu.run.runtime import RuntimeFiles, is_confined, running_pid
from quorate.storage.names import StorageError

CONNECT_SECONDS: Final = 10.0
"""Another client may have the monitor: the status daemon holds it for 2 s at most."""
ANSWER_SECONDS: Final = 60.0
"""Commands that flush disks take their time."""
HUMAN_SECONDS: Final = 30.0
EXIT_SECONDS: Final = 10.0
"""From the end of QEMU's monitor to the end of its process, on a busy host."""
RETRY_SECONDS: Final = 0.05
"""Between attempts to connect while the socket's queue is full."""
FLUSH_SECONDS: Final = 600.0
"""For commands that wait for all pending writes of a disk."""
REWRITE_SECONDS: Final = 3600.0
"""For commands that walk all metadata of an image. They report no progress and cannot be cancelled."""
SLOW_COMMANDS: Final = {
    **dict.fromkeys(
        ("stop", "drive-mirror", "blockdev-mirror", "block-job-cancel", "block-job-complete"), FLUSH_SECONDS
    ),
    **dict.fromkeys(
        ("transaction", "blockdev-snapshot-delete-internal-sync", "block_resize"), REWRITE_SECONDS
    ),
}
"""Default timeouts other than `ANSWER_SECONDS`."""

T = TypeVar("T")


class MonitorError(QuorateError):
    """A VM's monitor could not be reached, or did not respond; the message names what was tried."""


class MonitorTimeoutError(MonitorError):
    """QEMU is busy or stalled, not gone. A command that was sent may still take effect."""


class RefusedError(MonitorError):
    """QEMU refused a command; ``reason`` is its own text."""

    def __init__(self, vmid: int, command: str, reason: str) -> None:
        super().__init__(f"VM {vmid} qmp command '{command}' failed - {reason}")
        self.reason = reason


class QmpClient(QMPClient):
    """A client whose command IDs differ from those of earlier connections.

    QEMU sends a late response to whichever client is connected by then; the library drops unknown IDs.
    """

    async def connect(self, address: Any, ssl: Any = None) -> None:
        """Also raises EOFError. The library asserts that a connection outlives its greeting."""
        try:
            await super().connect(address, ssl)
        except AssertionError as err:
            await self.disconnect()  # usually raises what has ended the connection
            raise EOFError("QEMU has closed the connection") from err

    def _get_exec_id(self) -> str:
        return secrets.token_urlsafe(6)  # short, because QEMU polls for each byte

    def _cb_outbound(self, msg: Message) -> Message:
        """The library formats each message for its debug log, which costs more than all else."""
        return msg

    def _cb_inbound(self, msg: Message) -> Message:
        return msg

    async def _do_recv(self) -> Message:
        """Skip events and responses that were meant for the previous client and precede the greeting."""
        while True:
            message = await super()._do_recv()
            if self.greeting is not None or not message.keys() & {"event", "return", "error"}:
                return message


class Monitor:
    """A connection, open inside a ``with`` block. Raises MonitorError."""

    def __init__(
        self,
        settings: Settings,
        vmid: int,
        *,
        agent: bool = False,
        connect_seconds: float = CONNECT_SECONDS,
        socket: str = "qmp",
    ) -> None:
        """``agent``: connect to the guest agent instead. New code uses `AgentChannel` for that.

        ``connect_seconds``: how long to wait for a busy monitor, or for the agent. ``socket``: the suffix of
        the runtime file, for the monitor of a helper process.
        """
        self._vmid = vmid
        self._agent = AgentChannel(settings, vmid, connect_seconds=connect_seconds) if agent else None
        self._path = RuntimeFiles(settings, vmid).path(socket)
        self._connect_seconds = connect_seconds
        self._settings, self._is_qemu = settings, socket == "qmp"
        self._handover: Handover | None = None
        """If the VM is confined."""
        self._runner = asyncio.Runner()
        self._client = QmpClient(f"VM {vmid}")
        self._client.negotiate = False  # the library would take a late response for that of its handshake
        # The library also logs the errors that it raises.
        logging.getLogger("qemu.qmp").setLevel(logging.CRITICAL)

    def __enter__(self) -> Self:
        if self._agent is not None:
            with _as_monitor_error(self._vmid, "connect"):
                self._agent.__enter__()
            return self
        try:
            if self._is_qemu:
                refuse_paused(self._settings, self._vmid, MonitorTimeoutError)
            self._run("connect", self._connect(), self._connect_seconds)
            if self._is_qemu and is_confined(self._settings, self._vmid):
                self._handover = Handover(self._settings, self._vmid, self._send, RefusedError)
        except BaseException:
            self.__exit__(None, None, None)
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if self._agent is not None:
            self._agent.__exit__()
            return
        # After 'quit' QEMU is gone, so a closed connection is not an error.
        with contextlib.suppress(QMPError, OSError, EOFError, TimeoutError):
            self._runner.run(asyncio.wait_for(self._client.disconnect(), ANSWER_SECONDS))
        self._runner.close()

    def execute(
        self,
        command: str,
        arguments: Mapping[str, object] | None = None,
        *,
        seconds: float | None = None,
        oob: bool = False,
    ) -> Any:
        """Run a command and return its result. ``seconds``: the timeout, by default that of the command.

        ``oob``: run it out of band, which QEMU allows for a few commands even while its main loop hangs.
        Raises RefusedError for an error from QEMU, MonitorTimeoutError without a response, else MonitorError.
        """
        if seconds is None:
            seconds = SLOW_COMMANDS.get(command, ANSWER_SECONDS)
        if self._agent is not None:
            with _as_monitor_error(self._vmid, command):
                return self._agent.execute(command, arguments, seconds=seconds)
        if self._handover is None:
            return self._send(command, arguments, seconds=seconds, oob=oob)
        with self._handing_over(command):
            send = partial(self._send, command, seconds=seconds, oob=oob)
            return self._handover.execute(command, arguments, send)

    def drive_options(self, options: dict[str, str]) -> dict[str, str]:
        """Return the options for a ``drive_add`` that follows on this connection."""
        with self._handing_over("drive_add"):
            return options if self._handover is None else self._handover.drive(options)

    def unpassed_nodes(self) -> list[Any]:
        """Return the block nodes that a confined QEMU has opened while it was root."""
        return [] if self._handover is None else self._handover.unpassed_nodes()

    def pass_fd(self, name: str, fd: int) -> None:
        """Give QEMU a copy of a file descriptor, for a later command that refers to ``name``."""
        self._send("getfd", {"fdname": name}, fd)

    def wait_for_event(self, seconds: float) -> None:
        """Return once QEMU has sent any event since the last call, or after ``seconds``."""
        with contextlib.suppress(TimeoutError):
            self._runner.run(_within(self._client.events.get(), seconds))
        self._client.events.clear()

    def _send(
        self,
        command: str,
        arguments: Mapping[str, object] | None = None,
        fd: int | None = None,
        *,
        seconds: float = ANSWER_SECONDS,
        oob: bool = False,
    ) -> Any:
        try:
            if fd is not None:
                self._client.send_fd_scm(fd)
        except (QMPError, OSError) as err:
            raise MonitorError(f"VM {self._vmid} qmp command '{command}' failed - {err}") from err
        given = dict(arguments) if arguments is not None else None
        return self._run(command, self._client.execute(command, given, oob=oob), seconds)

    @contextlib.contextmanager
    def _handing_over(self, command: str) -> Iterator[None]:
        """What root cannot open for QEMU is refused, as QEMU itself would refuse it."""
        try:
            yield
        except (OSError, CfsError, CommandError, StorageError) as err:
            raise RefusedError(self._vmid, command, str(err)) from err
        except UnknownSetError as err:
            raise MonitorError(f"VM {self._vmid} qmp command '{command}' failed - {err}") from err

    async def _connect(self) -> None:
        with contextlib.ExitStack() as undo:
            connection = undo.enter_context(socket.socket(socket.AF_UNIX, socket.SOCK_STREAM))
            connection.setblocking(False)
            await _connect_when_free(connection, str(self._path))
            await self._client.connect(connection)
            undo.pop_all()
        if (greeting := self._client.greeting) is not None:
            enable = [name for name in greeting.QMP.capabilities if name == "oob"]
            await self._client.execute("qmp_capabilities", {"enable": enable})

    def _run(self, command: str, work: Coroutine[Any, Any, T], seconds: float) -> T:
        try:
            return self._runner.run(_within(work, seconds))
        except ExecuteError as err:
            raise RefusedError(self._vmid, command, str(err)) from err
        except TimeoutError as err:
            text = f"VM {self._vmid} qmp command '{command}' failed - got timeout ({seconds:g} s)"
            raise MonitorTimeoutError(text) from err
        except (QMPError, OSError, EOFError) as err:
            reason = str(err) or type(err).__name__
            raise MonitorError(f"VM {self._vmid} qmp command '{command}' failed - {reason}") from err


def has_exited(settings: Settings, vmid: int, error: Exception) -> bool:
    """Return whether the VM's process is gone after ``error``. QEMU closes its monitor before it exits."""
    if (pid := running_pid(settings, vmid)) is None:
        return True
    return not isinstance(error, MonitorTimeoutError | RefusedError) and wait_for_end(pid, EXIT_SECONDS)


async def _connect_when_free(connection: socket.socket, path: str) -> None:
    """Retry while the socket's queue is full. asyncio mistakes that EAGAIN for a connection in progress."""
    while True:
        try:
            connection.connect(path)
            return
        except BlockingIOError:
            await asyncio.sleep(RETRY_SECONDS)


@contextlib.contextmanager
def _as_monitor_error(vmid: int, command: str) -> Iterator[None]:
    try:
        yield
    except AgentRefusedError as err:
        raise RefusedError(vmid, command, err.reason) from err
    except AgentError as err:
        kind = MonitorTimeoutError if isinstance(err.__cause__, TimeoutError) else MonitorError
        raise kind(str(err)) from err


async def _within(work: Coroutine[Any, Any, T], seconds: float) -> T:
    async with asyncio.timeout(seconds):
        return await work


def ask(settings: Settings, vmid: int, command: str, arguments: Mapping[str, object] | None = None) -> Any:
    """Run one command over a new connection. Raises MonitorError."""
    with Monitor(settings, vmid) as monitor:
        return monitor.execute(command, arguments)


def human_command(settings: Settings, vmid: int, line: str) -> str:
    """Run a human monitor (HMP) command and return its output. Raises MonitorError."""
    with Monitor(settings, vmid) as monitor:
        answer = monitor.execute("human-monitor-command", {"command-line": line}, seconds=HUMAN_SECONDS)
    return str(answer).replace("\r\n", "\n")


def state_of(settings: Settings, vmid: int) -> str:
    """Return the VM's QMP run state: running, paused, prelaunch, inmigrate, postmigrate, shutdown ..."""
    return str(ask(settings, vmid, "query-status")["status"])
