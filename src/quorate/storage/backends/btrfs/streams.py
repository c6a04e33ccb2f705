"""The ``btrfs`` stream: the output of ``btrfs send`` for one or more snapshots, oldest first."""

from __future__ import annotations

import fcntl
import os
import re
import threading
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from quorate.storage.backends.btrfs import subvolumes
from quorate.storage.backends.btrfs.commands import Start, rewrite
from quorate.storage.names import StorageError
from quorate.storage.stall import BackgroundSteps
from quorate.storage.tools import ToolError, require_tool, run_tool

FORMAT: Final = "btrfs"
CURRENT_STATE: Final = "__export__"
"""The name under which the current state is sent; it does not become a snapshot on the target."""
SNAPSHOT_NAME: Final = re.compile(r"[A-Za-z0-9_.:-]{1,100}")
BUFFER: Final = 1 << 20
POLL_INTERVAL: Final = 0.005


class Received(NamedTuple):
    """``parent``: as in `Start`."""

    snapshot: str
    path: Path
    parent: bytes | None


def send(snapshots: Sequence[Path], base: Path | None, out: int, what: str) -> None:
    """Send each snapshot as the changes since the previous one, so that they share their data again."""
    for parent, path in zip((base, *snapshots), snapshots, strict=False):
        options = [] if parent is None else ["-p", str(parent)]
        run_tool(["btrfs", "-q", "send", *options, "--", str(path)], what, timeout=None, stdout=out)


def receive(source: int, directory: Path, what: str, *, nocow: bool) -> list[Received]:
    """Receive complete snapshots into a staging directory. Raises StorageError, OSError."""
    require_tool("btrfs", what)
    reader, writer = os.pipe()
    with suppress(PermissionError):  # only an optimization
        fcntl.fcntl(writer, fcntl.F_SETPIPE_SZ, BUFFER)
    feeder = _Feeder(directory, nocow)
    steps = BackgroundSteps(feeder.run(os.dup(source), writer))
    try:
        argv = ["btrfs", "-q", "receive", "--", str(directory)]
        run_tool(argv, what, timeout=None, stdin=reader, progress=lambda: steps.completed)
    except ToolError:
        if feeder.error is None:
            raise
    finally:
        feeder.stopped.set()
        os.close(reader)
    if feeder.error is None:
        steps.wait(what)
    if feeder.error is not None:
        raise StorageError(f"{what}: {feeder.error}")
    for received in feeder.received:
        subvolume = subvolumes.describe(received.path)
        if not subvolume.read_only or not any(subvolume.received_uuid):
            raise StorageError(f"{what}: snapshot '{received.snapshot}' is incomplete")
    if not feeder.received:
        raise StorageError(f"{what}: the stream is empty")
    return feeder.received


class _Feeder:
    """Passes the stream to ``btrfs receive``, in a thread."""

    def __init__(self, directory: Path, nocow: bool) -> None:
        self.received: list[Received] = []
        self.error: StorageError | None = None
        self.stopped = threading.Event()
        self._directory = directory
        self._nocow = nocow

    def run(self, source: int, writer: int) -> Iterator[None]:
        """Yield at every sign of progress. Closes both descriptors."""
        with os.fdopen(source, "rb", BUFFER) as stream, os.fdopen(writer, "wb") as pipe:
            try:
                for item in rewrite(stream.read):
                    if isinstance(item, Start):
                        pipe.flush()
                        self._start(item)
                    else:
                        pipe.write(item)
                    yield
            except StorageError as err:
                self.error = err

    def _start(self, start: Start) -> None:
        stem, _, snapshot = start.name.partition("@")
        if "/" in stem or SNAPSHOT_NAME.fullmatch(snapshot) is None:
            raise StorageError(
                f"the stream has subvolume {start.name!r}, expected a name like VOLUME@SNAPSHOT"
            )
        path = self._directory / start.name
        self.received.append(Received(snapshot, path, start.parent))
        if self._nocow and start.parent is None:
            # The stream lacks this flag, and a file can only get it while it is empty
            while not path.exists():
                if self.stopped.wait(POLL_INTERVAL):
                    return
            subvolumes.disable_cow(path)
