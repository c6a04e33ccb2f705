"""Runs operations as root, each in its own process.

A helper process with a single thread is forked before the event loop starts; it forks once more for every
call. So a handler may block, fork a task, load PAM modules or crash: it harms nobody else, and a hung one is
killed.

A call may get a stream and give one: `BODY` of its job is a file that it reads while a request's body
arrives, `PIECES` of its result gives what is sent to the client while it is made. The faster side waits.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import logging
import os
import signal
import socket
import struct
from collections.abc import AsyncIterable, Callable, Iterable, Iterator
from functools import partial
from typing import Any, Final, NoReturn, Self

from quorate.api.http.results import PIECES
from quorate.api.http.streams import BodyLostError
from quorate.base.errors import QuorateError
from quorate.base.process.fork import fork_child

_log = logging.getLogger(__name__)

CALL_SECONDS: Final = 120.0
"""Longest call: the locks of the longest one (adding a node) add up to 80 s."""
MAX_CALLS: Final = 32
"""Calls at the same time; more wait."""
MAX_WAITING: Final = 256
MAX_STREAMS: Final = 8
"""Calls with a stream at the same time. They may last for hours, and others must not wait for them: these are
half of the connections that another node has to this one."""
MAX_MESSAGE: Final = 64 << 20
BODY: Final = "body"
_LENGTH = struct.Struct("<I")
_STARTED = struct.Struct("<i")

Job = dict[str, Any]
Work = Callable[[Job], Job]


class ExecutorError(QuorateError):
    """A call got no result: too many are waiting, it took too long, or its process died."""


class Executor:
    """``work(job)`` in a fresh process per call. Jobs and results are JSON objects."""

    def __init__(self, work: Work) -> None:
        self._work = work
        self._control: socket.socket | None = None
        self._slots: asyncio.Semaphore | None = None
        self._waiting = 0
        self._streams = 0
        self.pid = 0

    def start(self, *not_its: socket.socket) -> None:
        """Fork the helper, which closes ``not_its``. Call it while this process has one thread, and no event
        loop."""
        ours, theirs = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        self.pid = fork_child(lambda: _serve(theirs, self._work), close=[ours, *not_its])
        theirs.close()
        self._control = ours

    async def call(self, job: Job, body: AsyncIterable[bytes] | None = None) -> Job:
        """The result of ``work(job)``; its `PIECES` are to be closed. Raises `ExecutorError`."""
        if body is not None:
            with self._stream():
                return await self._call(job, body)
        if self._slots is None:
            self._slots = asyncio.Semaphore(MAX_CALLS)
        if self._waiting >= MAX_WAITING:
            raise ExecutorError("too many calls are waiting, try again later")
        self._waiting += 1
        try:
            await self._slots.acquire()
        finally:
            self._waiting -= 1
        try:
            return await self._call(job)
        finally:
            self._slots.release()

    def close(self) -> None:
        """End the helper; calls that run go on to their end."""
        if self._control is not None:
            self._control.close()
            self._control = None
            with contextlib.suppress(ChildProcessError):
                os.waitpid(self.pid, 0)

    @contextlib.contextmanager
    def _stream(self) -> Iterator[None]:
        if self._streams >= MAX_STREAMS:
            raise ExecutorError(f"{MAX_STREAMS} files are on their way to or from this node, try again later")
        self._streams += 1
        try:
            yield
        finally:
            self._streams -= 1

    def _connect(self, count: int) -> list[socket.socket]:
        """Our ends of so many connections to the process of a new call."""
        if self._control is None:
            raise ExecutorError("pvedaemon is shutting down")
        pairs = [socket.socketpair() for _ in range(count)]
        try:
            socket.send_fds(self._control, [b"c"], [theirs.fileno() for _, theirs in pairs])
        except OSError as err:
            for ours, _ in pairs:
                ours.close()
            raise ExecutorError("the helper process has gone: restart pvedaemon") from err
        finally:
            for _, theirs in pairs:
                theirs.close()
        return [ours for ours, _ in pairs]

    async def _call(self, job: Job, body: AsyncIterable[bytes] | None = None) -> Job:
        ends = self._connect(1 if body is None else 2)
        reader, writer = await asyncio.open_connection(sock=ends[0])
        pid = 0
        feeding = None
        gives_pieces = False
        try:
            async with asyncio.timeout(CALL_SECONDS) as limit:
                if body is not None:
                    _, feeder = await asyncio.open_connection(sock=ends[1])
                    feeding = asyncio.create_task(_feed(body, feeder, limit))
                    feeding.add_done_callback(lambda _: feeder.close())
                data = json.dumps(job).encode()
                writer.write(_LENGTH.pack(len(data)) + data)
                await writer.drain()
                (pid,) = _STARTED.unpack(await reader.readexactly(_STARTED.size))
                (length,) = _LENGTH.unpack(await reader.readexactly(_LENGTH.size))
                if length > MAX_MESSAGE:
                    raise ExecutorError("result too large")
                result = json.loads(await reader.readexactly(length))
                gives_pieces = isinstance(result, dict) and PIECES in result
        except TimeoutError as err:
            if pid > 0:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGKILL)
            raise ExecutorError(f"got timeout: no result within {CALL_SECONDS:.0f} s") from err
        except (asyncio.IncompleteReadError, OSError) as err:
            why = (
                "died without a result"
                if pid
                else "could not be started: is the node out of processes or memory?"
            )
            raise ExecutorError(f"the process of the call {why}") from err
        finally:
            if feeding is not None:
                feeding.cancel()
            if not gives_pieces:
                writer.close()
        if not isinstance(result, dict):
            raise ExecutorError("malformed result")
        if gives_pieces:
            result[PIECES] = self._pieces(reader, writer)
        return result

    def _pieces(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> ResultPieces:
        slot = contextlib.ExitStack()
        slot.callback(writer.close)
        try:
            slot.enter_context(self._stream())
        except ExecutorError:
            slot.close()
            raise
        return ResultPieces(reader, slot)


class ResultPieces:
    """What a call gives piece by piece. Its process ends when this is closed."""

    def __init__(self, reader: asyncio.StreamReader, slot: contextlib.ExitStack) -> None:
        self._reader = reader
        self._slot = slot

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> bytes:
        """Raises `BodyLostError` when the call failed on the way, TimeoutError when it hangs."""
        try:
            async with asyncio.timeout(CALL_SECONDS):
                (length,) = _LENGTH.unpack(await self._reader.readexactly(_LENGTH.size))
                if length == 0:
                    raise StopAsyncIteration
                return await self._reader.readexactly(length)
        except asyncio.IncompleteReadError as err:
            raise BodyLostError("the process of the call ended before its result was complete") from err

    async def aclose(self) -> None:
        self._slot.close()


async def _feed(body: AsyncIterable[bytes], writer: asyncio.StreamWriter, limit: asyncio.Timeout) -> None:
    """Hand the body to the call, which gets new time with each piece that it takes.

    A body that breaks off ends for the call, too: the call knows where its own end is.
    """
    loop = asyncio.get_running_loop()
    with contextlib.suppress(OSError):  # also when the call does not want the rest
        async for piece in body:
            writer.write(piece)
            await writer.drain()
            if not limit.expired():
                limit.reschedule(loop.time() + CALL_SECONDS)


def _serve(control: socket.socket, work: Work) -> NoReturn:
    """The helper: a child for every descriptor that comes, until the other side closes."""
    try:
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # nobody waits for the calls' processes
        for number in (signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
            signal.signal(number, signal.SIG_IGN)  # ends when its parent ends
        while True:
            data, fds, _, _ = socket.recv_fds(control, 16, 2)
            if not data:
                break
            try:
                fork_child(partial(_run, control, fds, work))
            except OSError as err:
                # Out of processes or memory now: this call fails, the next one may have more luck.
                _log.warning("unable to start the process of a call: %s", err.strerror)
            for fd in fds:
                os.close(fd)
    finally:
        os._exit(0)


def _run(control: socket.socket, fds: list[int], work: Work) -> NoReturn:
    try:
        control.close()
        for number in (signal.SIGCHLD, signal.SIGHUP, signal.SIGINT, signal.SIGTERM):
            signal.signal(number, signal.SIG_DFL)
        with socket.socket(fileno=fds[0]) as connection, connection.makefile("rb") as stream:
            (length,) = _LENGTH.unpack(stream.read(_LENGTH.size))
            job = json.loads(stream.read(length))
            connection.sendall(_STARTED.pack(os.getpid()))
            if len(fds) > 1:
                job[BODY] = open(fds[1], "rb")  # noqa: PTH123, SIM115 - until this process ends
            result = work(job)
            pieces: Iterable[bytes] | None = result.get(PIECES)
            data = json.dumps(result if pieces is None else {**result, PIECES: True}).encode()
            # Nobody may listen any more: what was done is done.
            with contextlib.suppress(BrokenPipeError, ConnectionResetError):
                connection.sendall(_LENGTH.pack(len(data)) + data)
                if pieces is not None:
                    for piece in filter(None, pieces):
                        connection.sendall(_LENGTH.pack(len(piece)) + piece)
                    connection.sendall(_LENGTH.pack(0))
    except QuorateError as err:  # only pieces raise it; the missing end tells the client
        _log.warning("a download was aborted: %s", err)
    except BaseException:  # noqa: BLE001 - last resort of this process: the log is all that is left
        _log.exception("a call ended without a result")
    finally:
        os._exit(0)
