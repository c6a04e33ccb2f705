"""Copies a disk that nobody writes to: one program sends, SSH carries, another receives (guests 10.1)."""

from __future__ import annotations

import fcntl
import os
import re
import select
import shlex
import subprocess
import time
from collections.abc import Callable
from contextlib import ExitStack, suppress
from tempfile import TemporaryFile
from typing import IO, Final

from quorate.base.commands import CommandError, own_command, start
from quorate.cluster.ssh import member_command
from quorate.guests.migration.memory import render_bytes
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.migration.routes import Route, file_route
from quorate.guests.migration.tunnel import ALIVE, WITH_US
from quorate.guests.qemu.drives import Drive
from quorate.node.host import Host
from quorate.storage.stall import POLL_INTERVAL, StalledError, Watchdog, kill_process

FORMATS: Final = {"qcow2": "qcow2+size", "vmdk": "vmdk+size", "raw": "raw+size", "subvol": "tar+size"}
"""By image format, the stream format that every version imports."""
SLICES: Final = 20
"""A second is parted into, so that a limited stream flows evenly."""

MAX_MESSAGE: Final = 4096
"""Bytes of what a program says; the reason of a failure stands at its end."""
END_SECONDS: Final = 10.0
"""For a sender whose last byte has arrived."""
QUERY_TIMEOUT: Final = 120.0
"""For SSH and two starts of pvesm on a busy target."""
LEGACY_FINISH_TIMEOUT: Final = 2 * 3600.0
"""After the last byte of a ``+size`` stream, the target silently flushes and checks the whole image."""
REPORT_INTERVAL: Final = 10.0
PIPE_SIZE: Final = 1 << 20
"""The default of 64 KiB costs 16 times as many context switches."""

_PVESM: Final = "pvesm"
"""On the target, where its directory depends on how quorate was installed."""
_IMPORTED: Final = re.compile(r"^successfully imported '(.*)'$", re.MULTILINE)


def copy_disk(
    host: Host,
    volume: str,
    storage: str,
    *,
    node: str,
    address: str,
    speed: int,
    say: Callable[[str], None],
    route: Route | None = None,
    allow_rename: bool = True,
) -> str:
    """Copy a volume to a storage of another node; return its volume ID there, where it is flushed.

    ``speed``: bytes per second, 0 for no limit. ``route``: None between two directories. Raises
    MigrationError, also if the transfer stalls. An exception from a signal handler stops both ends, and the
    target deletes the partial volume.
    """
    route = route or file_route(volume, storage)
    ssh = member_command(host, node, address)
    ssh = [*ssh[:-1], *ALIVE, ssh[-1]]
    try:
        supported = _import_formats(host, ssh) or FORMATS.values()
        form = next((form for form in route.streams if form in supported), None)
        if form is None:
            raise MigrationError(f"node '{node}' cannot import format {route.streams[0]}: upgrade it first")
        if form.endswith("+size") and form != route.streams[0]:
            say(f"node '{node}' cannot import sparse streams: sending '{volume}' in full")
        if speed:
            say(f"using a bandwidth limit of {speed} bytes per second for transferring '{volume}'")
        is_cloud_init = Drive(volume).is_cloud_init
        options = [form, "-", "-with-snapshots", str(int(route.with_snapshots))]
        send = [*own_command("pvesm"), "export", volume, *options]
        receive = [
            *ssh,
            _PVESM,
            "import",
            shlex.quote(route.volume),
            *options,
            "-allow-rename",
            str(int(allow_rename and not is_cloud_init)),  # only its name makes it a cloud-init drive
        ]
        meter = _Meter(volume, say)
        finish_timeout = None if form.endswith("+sparse") else LEGACY_FINISH_TIMEOUT
        try:
            output = _pipe(send, receive, speed, meter, finish_timeout)
        except MigrationError as err:
            if not (is_cloud_init and "already exists" in str(err)):
                raise
            # It holds only generated data. pvesm refuses a volume that a guest on that node has or uses.
            say(f"replacing the leftover cloud-init volume '{route.volume}' on node '{node}'")
            host.run([*ssh, _PVESM, "free", shlex.quote(route.volume)], timeout=QUERY_TIMEOUT)
            output = _pipe(send, receive, speed, meter, finish_timeout)
        imported = _IMPORTED.search(output)
        if imported is None:
            raise MigrationError("unable to get ID of the migrated volume")
    except (CommandError, MigrationError, StalledError) as err:
        raise MigrationError(
            f"storage migration for '{volume}' to storage '{storage}' failed - {err}"
        ) from err
    say(f"sent {meter.sent} bytes ({meter.summary()}) for '{volume}' as {form}")
    return imported[1]


class _Meter:
    """Counts the bytes of a stream and logs them at intervals."""

    def __init__(self, volume: str, say: Callable[[str], None]) -> None:
        self.sent = 0
        self._volume, self._say = volume, say
        self._started = self._reported = time.monotonic()

    def add(self, count: int) -> None:
        self.sent += count
        if time.monotonic() - self._reported >= REPORT_INTERVAL:
            self._reported = time.monotonic()
            self._say(f"'{self._volume}': transferred {self.summary()}")

    def summary(self) -> str:
        return f"{render_bytes(self.sent)} in {time.monotonic() - self._started:.0f} s"


def _import_formats(host: Host, ssh: list[str]) -> list[str]:
    """Query the stream formats of the target; none if its pvesm predates the option. Raises CommandError."""
    query = f"{_PVESM} apiinfo --formats 1 2>/dev/null || {_PVESM} apiinfo"
    listed = re.search(r"^FORMATS (.*)$", host.run([*ssh, query], timeout=QUERY_TIMEOUT).stdout, re.MULTILINE)
    return listed[1].split() if listed else []


def _pipe(
    send: list[str], receive: list[str], speed: int, meter: _Meter, finish_timeout: float | None = None
) -> str:
    """Feed one command's output to the other, and return what that one printed.

    ``finish_timeout``: after the last byte; None for the stall timeout. Raises MigrationError, StalledError.
    """
    with ExitStack() as stack:
        output, receiver_errors, sender_errors = (stack.enter_context(TemporaryFile()) for _ in range(3))
        sender = _start(send, subprocess.DEVNULL, subprocess.PIPE, sender_errors)
        assert sender.stdout is not None
        stack.callback(sender.stdout.close)
        stack.callback(kill_process, sender)
        receiver = _start(receive, subprocess.PIPE, output, receiver_errors)
        assert receiver.stdin is not None
        stack.callback(receiver.stdin.close)
        stack.callback(kill_process, receiver)

        def progress() -> tuple[int, int]:
            """A receiver that zeroes its new volume reads nothing meanwhile, but logs how far it is."""
            return meter.sent, os.fstat(receiver_errors.fileno()).st_size

        with suppress(BrokenPipeError):
            _relay(sender.stdout.fileno(), receiver.stdin.fileno(), speed, meter, progress)
        receiver.stdin.close()
        watchdog = Watchdog("writing the end of the disk on the target", finish_timeout)
        while not _exits(receiver, POLL_INTERVAL):
            watchdog.check(progress())
        if receiver.returncode == 0 and _exits(sender, END_SECONDS) and sender.returncode == 0:
            return _end_of(output)
        errors = f"{_end_of(receiver_errors).strip()}\n{_end_of(sender_errors)}".strip()
        raise MigrationError(errors or "the transfer was interrupted")


def _exits(process: subprocess.Popen[bytes], timeout: float) -> bool:
    with suppress(subprocess.TimeoutExpired):
        process.wait(timeout)
    return process.returncode is not None


def _start(
    words: list[str], stdin: int | IO[bytes], stdout: int | IO[bytes], stderr: IO[bytes]
) -> subprocess.Popen[bytes]:
    try:
        return start([*WITH_US, *words], stdin=stdin, stdout=stdout, stderr=stderr)
    except CommandError as err:
        raise MigrationError(str(err)) from err


def _end_of(file: IO[bytes]) -> str:
    """Its last lines. Programs write to files, since a pipe that nobody reads would stop them."""
    size = file.seek(0, os.SEEK_END)
    file.seek(max(0, size - MAX_MESSAGE))
    return file.read().decode("utf-8", "replace")


def _relay(source: int, target: int, speed: int, meter: _Meter, progress: Callable[[], object]) -> None:
    """Move data from pipe to pipe inside the kernel, until the source ends.

    Raises BrokenPipeError if the reader of ``target`` exits first, StalledError if nothing moves.
    """
    readable, writable = select.poll(), select.poll()
    readable.register(source, select.POLLIN)
    readable.register(target, 0)  # reports only that the reader is gone
    writable.register(target, select.POLLOUT)
    for pipe in (source, target):
        with suppress(PermissionError):  # above the system's limit
            fcntl.fcntl(pipe, fcntl.F_SETPIPE_SZ, PIPE_SIZE)
    limit = max(1, speed // SLICES) if speed else PIPE_SIZE
    due = time.monotonic()
    while True:
        for poller, what in ((readable, "reading the disk"), (writable, "writing the disk on the target")):
            watchdog = Watchdog(what)
            while not poller.poll(POLL_INTERVAL * 1000):
                watchdog.check(progress())
                meter.add(0)
        if target in dict(readable.poll(0)):
            raise BrokenPipeError
        moved = os.splice(source, target, limit)
        if not moved:
            return
        meter.add(moved)
        if speed:
            due = max(due, time.monotonic() - 1 / SLICES) + moved / speed
            time.sleep(max(0.0, due - time.monotonic()))
