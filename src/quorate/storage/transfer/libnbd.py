"""An NBD client on libnbd, through cffi: Debian's Python binding is not visible in a virtual environment.

Every method waits for all its replies. QEMU cannot pause a guest or remove an export while one is unread.
"""

from __future__ import annotations

import errno
import functools
import os
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, Final, NamedTuple

from quorate.base.foreign import Declarations
from quorate.storage import stall
from quorate.storage.names import StorageError

SONAME: Final = "libnbd.so.0"
ALLOCATION: Final = "base:allocation"
READS_AS_ZERO: Final = 2
"""Flag of an extent in the context `ALLOCATION`."""
DIRTY: Final = 1
"""Flag of an extent in the context of a dirty bitmap."""
MAX_RANGE: Final = 1 << 30
"""Bytes in a request without payload; the protocol's length field has 32 bits."""
MAX_PAYLOAD: Final = 16 << 20
"""QEMU accepts 32 MiB."""
POLL_MILLISECONDS: Final = 200
"""Python handles signals only between calls."""

_ffi: Final[Any] = Declarations(
    """
struct nbd_handle;
typedef struct { void *callback; void *user_data; void *free; } completion;
typedef int (*extent_function)(void *, const char *, uint64_t, uint32_t *, size_t, int *);
typedef struct { extent_function callback; void *user_data; void *free; } extent_callback;
struct nbd_handle *nbd_create(void);
void nbd_close(struct nbd_handle *);
const char *nbd_get_error(void);
int nbd_get_errno(void);
int nbd_set_export_name(struct nbd_handle *, const char *);
int nbd_add_meta_context(struct nbd_handle *, const char *);
int nbd_aio_connect_socket(struct nbd_handle *, int);
int nbd_aio_is_connecting(struct nbd_handle *);
int nbd_aio_disconnect(struct nbd_handle *, uint32_t);
int64_t nbd_get_size(struct nbd_handle *);
int nbd_poll(struct nbd_handle *, int);
int nbd_aio_in_flight(struct nbd_handle *);
int nbd_aio_command_completed(struct nbd_handle *, uint64_t);
int64_t nbd_aio_pread(struct nbd_handle *, void *, size_t, uint64_t, completion, uint32_t);
int64_t nbd_aio_pwrite(struct nbd_handle *, const void *, size_t, uint64_t, completion, uint32_t);
int64_t nbd_aio_trim(struct nbd_handle *, uint64_t, uint64_t, completion, uint32_t);
int64_t nbd_aio_zero(struct nbd_handle *, uint64_t, uint64_t, completion, uint32_t);
int64_t nbd_aio_flush(struct nbd_handle *, completion, uint32_t);
int64_t nbd_aio_block_status(struct nbd_handle *, uint64_t, uint64_t, extent_callback, completion, uint32_t);
"""
)


class NbdError(StorageError):
    """A request failed, or the connection was lost. ``errno``: as the server or libnbd reports it."""

    def __init__(self, text: str, number: int) -> None:
        super().__init__(text)
        self.errno = number


class Extent(NamedTuple):
    start: int
    end: int
    flags: int


@contextmanager
def short_path(path: Path) -> Iterator[str]:
    """Yield a name for a socket that fits the kernel's 107 bytes. Raises OSError."""
    directory = os.open(path.parent, os.O_PATH | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{directory}/{path.name}"
    finally:
        os.close(directory)


class NbdClient:
    """One connection. Methods raise NbdError; after an error only `close` may be called."""

    def __init__(self, path: Path, export: str, label: str, context: str = ALLOCATION) -> None:
        """Connect to a Unix socket. ``label``: names the disk in messages. ``context``: for `extents`."""
        self._lib, self._label = _library(), label
        self._handle = self._lib.nbd_create()
        self._no_callback = _ffi.new("completion *")[0]
        self._in_use: object = None
        """What libnbd may write to or call until the requests complete or the handle is closed."""
        self._is_idle = False
        if not self._handle:
            raise self._error("connect to")
        try:
            self._connect(path, export, context)
            self.size: int = self._checked("connect to", self._lib.nbd_get_size(self._handle))
        except BaseException:
            self.close()
            raise
        self._is_idle = True

    def read_into(self, buffer: bytearray, requests: Sequence[tuple[int, int]]) -> None:
        """Send all requests (offset, length) at once; their data fills the buffer without gaps."""
        assert sum(length for _, length in requests) <= len(buffer)
        position = self._in_use = _ffi.from_buffer(buffer)
        read, cookies, self._is_idle = self._lib.nbd_aio_pread, [], False
        for offset, length in requests:
            cookie = read(self._handle, position, length, offset, self._no_callback, 0)
            cookies.append(self._checked("read", cookie))
            position += length
        self._complete("read", cookies)

    def write(self, pieces: Sequence[tuple[int, bytes | bytearray | memoryview]]) -> None:
        """Write pieces (offset, data) that do not overlap, in any order."""
        buffers = self._in_use = [(offset, _ffi.from_buffer(data)) for offset, data in pieces]
        write, cookies, self._is_idle = self._lib.nbd_aio_pwrite, [], False
        for offset, data in buffers:
            for at in range(0, len(data), MAX_PAYLOAD):
                length = min(MAX_PAYLOAD, len(data) - at)
                cookie = write(self._handle, data + at, length, offset + at, self._no_callback, 0)
                cookies.append(self._checked("write", cookie))
        self._complete("write", cookies)

    def write_zeroes(self, start: int, end: int) -> None:
        """Make a range read as zeros; the server may deallocate it."""
        self._for_range("write", self._lib.nbd_aio_zero, start, end)

    def trim(self, start: int, end: int) -> None:
        """Tell the server that a range is no longer needed."""
        self._for_range("trim", self._lib.nbd_aio_trim, start, end)

    def flush(self) -> None:
        """Return once all completed writes are on stable storage."""
        self._is_idle = False
        cookie = self._lib.nbd_aio_flush(self._handle, self._no_callback, 0)
        self._complete("flush", [self._checked("flush", cookie)])

    def extents(self, start: int, end: int) -> list[Extent]:
        """Return the status of a range from its start on; the result may end early, but is never empty."""
        entries: list[int] = []
        raised: list[BaseException] = []

        def collect(_data: object, _context: object, _at: int, pairs: Any, count: int, _error: object) -> int:
            entries.extend(_ffi.unpack(pairs, count))
            return 0

        # A signal's handler may raise inside the callback, where cffi would only print the exception
        function = self._in_use = _ffi.callback(
            "extent_function", collect, onerror=lambda _kind, error, _trace: raised.append(error)
        )
        end, self._is_idle = min(end, start + MAX_RANGE), False
        callback = _ffi.new("extent_callback *", {"callback": function})[0]
        cookie = self._lib.nbd_aio_block_status(
            self._handle, end - start, start, callback, self._no_callback, 0
        )
        self._complete("map", [self._checked("map", cookie)])
        if raised:
            raise raised[0]
        extents = []
        for length, flags in zip(entries[::2], entries[1::2], strict=True):
            if start < end and length:
                extents.append(Extent(start, min(start + length, end), flags))
                start += length
        if not extents:
            raise NbdError(f"unable to map {self._label}: the server returned no extent", errno.EPROTO)
        return extents

    def close(self) -> None:
        """Disconnect without waiting for the server. Idempotent."""
        handle, self._handle = self._handle, None
        if handle:
            if self._is_idle:
                self._lib.nbd_aio_disconnect(handle, 0)
            self._lib.nbd_close(handle)
        self._in_use = None

    def _connect(self, path: Path, export: str, context: str) -> None:
        lib, handle = self._lib, self._handle
        self._checked("connect to", lib.nbd_set_export_name(handle, export.encode()))
        self._checked("connect to", lib.nbd_add_meta_context(handle, context.encode()))
        try:
            with socket.socket(socket.AF_UNIX) as connection, short_path(path) as name:
                connection.settimeout(stall.STALL_TIMEOUT)
                connection.connect(name)
                self._checked("connect to", lib.nbd_aio_connect_socket(handle, connection.detach()))
        except OSError as err:
            text = f"unable to connect to {self._label}: {err.strerror or err}"
            raise NbdError(text, err.errno or errno.ETIMEDOUT) from err
        self._poll_while("connect to", lib.nbd_aio_is_connecting)

    def _for_range(self, action: str, request: Callable[..., int], start: int, end: int) -> None:
        for at in range(start, end, MAX_RANGE):
            self._is_idle = False
            cookie = request(self._handle, min(MAX_RANGE, end - at), at, self._no_callback, 0)
            self._complete(action, [self._checked(action, cookie)])

    def _complete(self, action: str, cookies: Sequence[int]) -> None:
        self._poll_while(action, self._lib.nbd_aio_in_flight)
        for cookie in cookies:
            if self._lib.nbd_aio_command_completed(self._handle, cookie) != 1:
                raise self._error(action)
        self._is_idle, self._in_use = True, None

    def _poll_while(self, action: str, pending: Callable[[Any], int]) -> None:
        deadline = None
        while pending(self._handle) > 0:
            result = self._lib.nbd_poll(self._handle, POLL_MILLISECONDS)
            if result > 0:
                deadline = None
            elif result < 0 and self._lib.nbd_get_errno() != errno.EINTR:
                raise self._error(action)
            elif deadline is None:
                deadline = time.monotonic() + stall.STALL_TIMEOUT
            elif time.monotonic() > deadline:
                text = f"no response for {stall.STALL_TIMEOUT:g} s: check that its storage responds"
                raise NbdError(f"unable to {action} {self._label}: {text}", errno.ETIMEDOUT)

    def _checked(self, action: str, result: int) -> int:
        if result < 0:
            raise self._error(action)
        return result

    def _error(self, action: str) -> NbdError:
        message, number = self._lib.nbd_get_error(), self._lib.nbd_get_errno()
        reason = _ffi.string(message).decode(errors="replace") if message else "the connection was lost"
        return NbdError(f"unable to {action} {self._label}: {reason.split(': ', 1)[-1]}", number)


@functools.cache
def _library() -> Any:
    with suppress(OSError):
        return _ffi.dlopen(SONAME)
    raise NbdError(f"'{SONAME}' is missing: install the package 'libnbd0'", errno.ENOENT)
