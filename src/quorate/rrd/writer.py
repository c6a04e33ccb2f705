"""Writes RRD values in a thread: through rrdcached if it runs, otherwise directly (status 3.4, 3.5).

Values come from the loop through a bounded queue and never delay it. What can't be written is logged and
lost, as nobody waits for it.
"""

from __future__ import annotations

import logging
import os
import re
import threading
import time
from collections import deque
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final

from quorate.base.clock import EARLIEST
from quorate.rrd import layout as rrd, librrd
from quorate.rrd.librrd import LibrrdError, LibrrdMissingError
from quorate.rrd.rewind import last_update, rewind
from quorate.rrd.rrdcached import Rrdcached, RrdcachedError

MAX_QUEUED: Final = 65536
"""Values waiting. Ten thousand guests send one each every ten seconds; beyond that the oldest are dropped.
As many may just be being written."""
GATHER_SECONDS: Final = 0.2
"""Values come in bursts, all guests of a node at once. The thread waits for the whole burst: two threads that
take turns with every value cost the loop more than the writing."""
LOG_PERIOD: Final = 10.0
"""Seconds between two log lines: one fault of the disk makes every update fail."""
SLOW_PAUSE: Final = 30.0
"""Seconds for which rrdcached is not asked after it failed while connected."""
STOP_SECONDS: Final = 2.0
AHEAD_SECONDS: Final = rrd.HEARTBEAT
"""A value dated further ahead of this host's clock gets the time of this host."""
LATE_SECONDS: Final = 600
"""The first value of a file may be so old: one of before midnight gets a file that begins the day before."""
SETTLED_SECONDS: Final = 3600.0
"""A clock that went on for so long without a jump is right. At boot it may be years off until it is set."""
JUMP_SECONDS: Final = 30.0
RESERVE: Final = 4 << 30
"""Bytes that the guests' files leave free: their file system usually holds the cluster's database too."""
RESERVE_DIVISOR: Final = 10
"""A small file system keeps this fraction of its size instead."""
SPACE_LOG_PERIOD: Final = 3600.0
BASE_MODE: Final = 0o755
DIRECTORY_MODE: Final = 0o750
FILE_MODE: Final = 0o644
_NOT_NEWER: Final = re.compile(r"using time (\d+)(?:\.\d+)? when last update time is (\d+)")
"""How librrd and rrdcached reject a value that is not newer than the file's last one."""


def _is_repeat(error: Exception) -> bool:
    """Whether a value was rejected only because the file already has one from about that time.

    The writer does not know a file's last value after a restart or after the file was renamed.
    """
    match = _NOT_NEWER.search(str(error))
    return match is not None and int(match[2]) - int(match[1]) <= AHEAD_SECONDS


class RrdWriter:
    """``submit`` and ``stop`` from the loop's thread; the rest happens in an own one, started at need."""

    def __init__(
        self,
        directory: Path,
        socket: Path,
        log: logging.Logger,
        *,
        now: Callable[[], float] = time.time,
        mono: Callable[[], float] = time.monotonic,
        limit: int = MAX_QUEUED,
    ) -> None:
        """``directory`` is made if missing (rrdcached's package brings it); ``socket`` is rrdcached's."""
        self._directory = directory
        self._socket = socket
        self._log = log
        self._now, self._mono = now, mono
        self._limit = limit
        self._condition = threading.Condition()
        self._queue: deque[tuple[bytes, bytes]] = deque()
        self._dropped = 0
        self._working = False
        self._stopping = False
        self._thread: threading.Thread | None = None
        self._cached: Rrdcached | None = None
        self._not_before = 0.0
        self._absent = False
        self._without_library = False
        self._seconds: dict[str, str] = {}
        """Of each file the time of the last value."""
        self._clock_set: tuple[float, float] | None = None
        """When the clock last jumped (monotonic), and its distance to the monotonic one since."""
        self._looked_at: set[str] = set()
        """Files known not to be ahead of the clock since then."""
        self._logged_at = -LOG_PERIOD
        self._unlogged = 0
        self._warn_of_space_at = float("-inf")

    def submit(self, key: bytes, value: bytes) -> None:
        """Write ``value`` for ``key`` (without ``rrd/``) some time soon."""
        with self._condition:
            if self._stopping:
                return
            if len(self._queue) >= self._limit:
                self._queue.popleft()
                self._dropped += 1
            self._queue.append((key, value))
            if self._thread is None:
                self._thread = threading.Thread(target=self._run, name="rrd", daemon=True)
                self._thread.start()
            elif len(self._queue) == 1:  # else it knows, and gathers
                self._condition.notify_all()

    def stop(self, timeout: float = STOP_SECONDS) -> None:
        """Write what waits, for at most ``timeout`` seconds."""
        with self._condition:
            self._stopping = True
            self._condition.notify_all()
        if self._thread is not None:
            self._thread.join(timeout)

    def wait_idle(self, timeout: float) -> bool:
        """Whether everything was written within ``timeout`` seconds."""
        with self._condition:
            return self._condition.wait_for(lambda: not self._queue and not self._working, timeout)

    # In the thread

    def _run(self) -> None:
        while burst := self._burst():
            if self._prepare():
                for key, value in burst:
                    self._write(key, value)
        if self._cached is not None:
            self._cached.close()

    def _burst(self) -> Sequence[tuple[bytes, bytes]]:
        """Wait for values; none at the end."""
        with self._condition:
            self._working = False
            self._condition.notify_all()
            self._condition.wait_for(lambda: bool(self._queue) or self._stopping)
            self._condition.wait_for(lambda: self._stopping, GATHER_SECONDS)
            burst, self._queue = self._queue, deque()
            self._working = bool(burst)
            dropped, self._dropped = self._dropped, 0
        if dropped:
            self._log.warning("the disk is too slow: %d RRD values were dropped", dropped)
        return burst

    def _write(self, key: bytes, value: bytes) -> None:
        try:
            update = rrd.plan(key, value)
            second, colon, values = update.text.partition(":")
            now, settled = int(self._now()), self._settled()
            if int(second) > now + AHEAD_SECONDS:
                second = str(now)
            if 0 <= int(self._seconds.get(update.file, -1)) - int(second) <= AHEAD_SECONDS:
                return  # pvestatd was restarted, or the guest moved: librrd takes nothing older
            path = self._directory / update.file
            text = second + colon + values
            # librrd does not flush a new file, so a power cut can leave it empty
            if not path.exists() or (update.file not in self._seconds and not path.stat().st_size):
                if not self._needs_file(update, value):
                    return
                self._create(update, path, begin=min(now, max(int(second), now - LATE_SECONDS)) - 1)
            elif settled and update.file not in self._looked_at:
                self._looked_at.add(update.file)
                self._rewind(path, now)
            if not self._write_cached(str(path), text):
                librrd.update(str(path), text)
            self._seconds[update.file] = second
        except rrd.RrdError as error:
            self._report("RRD update error: %s", error)
        except LibrrdMissingError:
            if not self._without_library:
                self._log.info("package %s is not installed: no RRD files are written", librrd.PACKAGE)
            self._without_library = True
        except LibrrdError as error:
            if not _is_repeat(error):
                self._report("%s", error)
        except OSError as error:
            self._report("RRD create error: %s", error)

    def _needs_file(self, update: rrd.Update, value: bytes) -> bool:
        """A guest gets its file when it first runs, unless that would take the database's space."""
        if update.kind is not rrd.GUEST:
            return True
        if rrd.is_stopped(value):
            return False
        space = os.statvfs(self._directory)
        reserve = min(RESERVE, space.f_blocks * space.f_frsize // RESERVE_DIVISOR)
        if space.f_bavail * space.f_frsize >= reserve:
            return True
        if self._mono() >= self._warn_of_space_at:
            self._warn_of_space_at = self._mono() + SPACE_LOG_PERIOD
            self._log.warning(
                "less than %d MiB are free in %s: further guests get no graphs",
                reserve >> 20,
                self._directory,
            )
        return False

    def _settled(self) -> bool:
        mono = self._mono()
        distance = self._now() - mono
        if self._clock_set is None or abs(distance - self._clock_set[1]) > JUMP_SECONDS:
            self._clock_set = mono, distance
            self._looked_at.clear()
        return mono - self._clock_set[0] >= SETTLED_SECONDS and distance + mono >= EARLIEST

    def _rewind(self, path: Path, now: int) -> None:
        """Drop what a clock that was ahead left in the file: nothing could be written until that day."""
        self._ask_cached(Rrdcached.flush, path)
        try:
            if last_update(path) <= now + AHEAD_SECONDS:
                return
            self._ask_cached(Rrdcached.forget, path)
            rewind(path, now - 1)
        except (OSError, ValueError) as error:
            self._report(f"cannot take {path} back to the present: %s", error)
        else:
            self._log.info("%s: dropped values dated ahead of this host's clock", path)

    def _ask_cached(self, ask: Callable[[Rrdcached, str], None], path: Path) -> None:
        if self._cached is None:
            return
        try:
            ask(self._cached, str(path))
        except RrdcachedError as error:
            if error.__cause__ is not None:  # else it holds nothing of the file
                self._lose_cached(error)

    def _prepare(self) -> bool:
        """Whether the base directory is there. Modes as rrdcached's package gives them."""
        try:
            self._directory.mkdir(mode=BASE_MODE, parents=True, exist_ok=True)
        except OSError as error:
            if not self._absent:
                self._log.warning(
                    "cannot make %s, no RRD files are written: %s", self._directory, error.strerror
                )
            self._absent = True
            return False
        self._absent = False
        return True

    def _create(self, update: rrd.Update, path: Path, *, begin: int) -> None:
        """``begin``: before the first value. librrd refuses it in a file that begins with it or later."""
        kind = self._directory / update.kind.directory
        for directory in dict.fromkeys((kind, path.parent)):
            if not directory.is_dir():
                directory.mkdir(mode=DIRECTORY_MODE)
                directory.chmod(DIRECTORY_MODE)
        librrd.create(str(path), rrd.STEP, rrd.local_midnight(begin), update.kind.creation_arguments())
        path.chmod(FILE_MODE)  # whatever the umask is

    def _write_cached(self, path: str, text: str) -> bool:
        """Whether rrdcached took it or already has it. If not, the caller writes the file."""
        if self._cached is None:
            if self._mono() < self._not_before:
                return False
            try:
                self._cached = Rrdcached(self._socket)
            except RrdcachedError as error:
                self._log.debug("%s", error)
                return False
        try:
            self._cached.update(path, text)
        except RrdcachedError as error:
            if _is_repeat(error):
                return True
            self._lose_cached(error)
            return False
        return True

    def _lose_cached(self, error: RrdcachedError) -> None:
        if self._cached is not None:
            self._cached.close()
        self._cached = None
        if isinstance(error.__cause__, TimeoutError):
            self._not_before = self._mono() + SLOW_PAUSE
        if isinstance(error.__cause__, ConnectionError):  # at shutdown, rrdcached stops before pmxcfs
            self._log.info("%s; writing the file instead", error)
        else:
            self._report("%s; writing the file instead", error)

    def _report(self, text: str, error: Exception) -> None:
        now = self._mono()
        if now - self._logged_at < LOG_PERIOD:
            self._unlogged += 1
            self._log.debug(text, error)
            return
        others = f" (and {self._unlogged} errors since the last report)" if self._unlogged else ""
        self._log.warning(text + "%s", error, others)
        self._logged_at, self._unlogged = now, 0
