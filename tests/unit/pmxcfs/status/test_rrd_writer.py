"""The writing thread against a stand-in for rrdcached: order, errors, limits. Files are in tests/real."""

from __future__ import annotations

import contextlib
import logging
import shutil
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from types import SimpleNamespace
from typing import TypeVar

import pytest

from quorate.rrd import librrd, writer as rrdwriter
from quorate.rrd.layout import GUEST
from quorate.rrd.librrd import LibrrdError
from quorate.rrd.rename import rename_node
from quorate.rrd.rewind import last_update
from quorate.rrd.rrdcached import Rrdcached, RrdcachedError
from quorate.rrd.writer import RrdWriter
from tests.support.ipc_vectors import VECTORS

T = TypeVar("T")
LOG = logging.getLogger("test.rrd")
KEY, VALUE = b"pve2-storage/n1/local", b"1795354124:1000:10\0"


class Daemon:
    """Answers each line as told; counts connections."""

    def __init__(self, path: Path, answer: Callable[[str], bytes | None]) -> None:
        self.lines: list[str] = []
        self.connections = 0
        self._answer = answer
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(str(path))
        self._listener.listen()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self._thread.start()

    def _run(self) -> None:
        while True:
            try:
                stream, _ = self._listener.accept()
            except OSError:
                return
            self.connections += 1
            with stream, stream.makefile("rb") as lines:
                for line in lines:
                    self.lines.append(line.decode().rstrip("\n"))
                    answer = self._answer(self.lines[-1])
                    if answer is None:
                        break
                    stream.sendall(answer)

    def close(self) -> None:
        self._listener.shutdown(socket.SHUT_RDWR)
        self._listener.close()
        self._thread.join(5)


class Files:
    """Stands for librrd."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        self.created: list[str] = []
        self.begun: list[int] = []
        self.updated: list[tuple[str, str]] = []
        monkeypatch.setattr(librrd, "create", self._create)
        monkeypatch.setattr(librrd, "update", lambda path, text: self.updated.append((path, text)))

    def _create(self, path: str, step: int, start: int, arguments: list[str]) -> None:
        self.created.append(path)
        self.begun.append(start)
        Path(path).write_bytes(b"RRD")


@pytest.fixture
def files(monkeypatch: pytest.MonkeyPatch) -> Files:
    return Files(monkeypatch)


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[Callable[[Callable[[str], bytes | None]], Daemon]]:
    started: list[Daemon] = []

    def start(answer: Callable[[str], bytes | None]) -> Daemon:
        started.append(Daemon(tmp_path / "sock", answer))
        return started[-1]

    yield start
    for one in started:
        one.close()


def writer_in(tmp_path: Path, **options: int) -> RrdWriter:
    return RrdWriter(tmp_path, tmp_path / "sock", LOG, **options)  # type: ignore[arg-type]


def ok(line: str) -> bytes:
    return str(VECTORS["rrd"]["rrdcached_reply_ok"]).encode()


def test_the_recorded_lines(
    tmp_path: Path, files: Files, daemon: Callable[[Callable[[str], bytes | None]], Daemon]
) -> None:
    cached = daemon(ok)
    writer = writer_in(tmp_path)
    calls = VECTORS["rrd"]["calls_recorded_from_original"]
    expected = list(VECTORS["rrd"]["rrdcached_lines"])
    expected[3] += "5"  # the original cut a character there
    for call in calls[:4]:
        writer.submit(call["key"].encode(), call["data"].encode() + b"\0")
    writer.stop(10)
    assert [line.replace(str(tmp_path), "/var/lib/rrdcached/db") for line in cached.lines] == expected
    assert cached.connections == 1
    assert files.updated == []
    assert len(files.created) == 4


@pytest.mark.parametrize("content", [b"", b"RRD"])
def test_file_that_a_power_cut_left_empty_is_created_again(tmp_path, files, content):
    path = tmp_path / "pve-storage-9.0/n1/local"
    path.parent.mkdir(parents=True)
    path.write_bytes(content)
    writer = writer_in(tmp_path)
    writer.submit(KEY, VALUE)
    writer.stop(10)
    assert (len(files.created), len(files.updated)) == (0 if content else 1, 1)


def test_without_rrdcached_the_file_is_written(tmp_path: Path, files: Files) -> None:
    writer = writer_in(tmp_path)
    writer.submit(KEY, VALUE)
    writer.stop(10)
    path = tmp_path / "pve-storage-9.0/n1/local"
    assert files.updated == [(str(path), "1795354124:1000:10")]
    assert path.stat().st_mode & 0o777 == 0o644
    assert path.parent.stat().st_mode & 0o777 == 0o750
    assert path.parent.parent.stat().st_mode & 0o777 == 0o750


@pytest.mark.parametrize("again", [VALUE, b"1795354123:1000:12\0"])
def test_a_value_that_is_no_newer_is_left_out(
    tmp_path: Path, files: Files, caplog: pytest.LogCaptureFixture, again: bytes
) -> None:
    """A status daemon that was started anew tells its usage again, and two nodes tell of one that moves;
    librrd would refuse them, loudly."""
    writer = writer_in(tmp_path)
    for value in (VALUE, again, b"1795354125:1000:11\0"):
        writer.submit(KEY, value)
    writer.stop(10)
    assert [text for _, text in files.updated] == ["1795354124:1000:10", "1795354125:1000:11"]
    assert caplog.text == ""


@pytest.mark.parametrize("answer", [b"-1 unknown file\n", b"nonsense\n", None])
def test_after_an_error_of_rrdcached_the_file_is_written_and_the_connection_made_anew(
    tmp_path: Path,
    files: Files,
    daemon: Callable[[Callable[[str], bytes | None]], Daemon],
    answer: bytes | None,
    caplog: pytest.LogCaptureFixture,
) -> None:
    caplog.set_level(logging.INFO)
    cached = daemon(lambda line: answer)
    writer = writer_in(tmp_path)
    writer.submit(KEY, VALUE)
    writer.submit(KEY, b"1795354134:1000:11\0")
    writer.stop(10)
    assert [text for _, text in files.updated] == ["1795354124:1000:10", "1795354134:1000:11"]
    assert cached.connections == 2
    assert "writing the file instead" in caplog.text
    assert ("WARNING" in caplog.text) == (answer is not None)


def test_an_answer_of_several_lines_is_read_to_its_end(
    tmp_path: Path, daemon: Callable[[Callable[[str], bytes | None]], Daemon]
) -> None:
    daemon(lambda line: b"2 errors\nfirst\nsecond\n" if "bad" in line else ok(line))
    with Rrdcached(tmp_path / "sock") as cached:
        with pytest.raises(RrdcachedError, match="second"):
            cached.update("/bad", "1:2")
        cached.update("/good", "1:2")


def test_a_silent_rrdcached_is_given_up_in_time(
    tmp_path: Path, daemon: Callable[[Callable[[str], bytes | None]], Daemon]
) -> None:
    daemon(lambda line: b"")
    with Rrdcached(tmp_path / "sock", timeout=0.05) as cached, pytest.raises(RrdcachedError, match="time"):
        cached.update("/x", "1:2")


def test_a_full_queue_drops_the_oldest_and_says_so(
    tmp_path: Path, files: Files, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    entered, go = threading.Event(), threading.Event()

    def update(path: str, text: str) -> None:
        entered.set()
        go.wait(10)
        files.updated.append((path, text))

    monkeypatch.setattr(librrd, "update", update)
    writer = writer_in(tmp_path, limit=2)
    writer.submit(KEY, b"1:0:0\0")
    assert entered.wait(10)
    for number in range(2, 6):
        writer.submit(KEY, b"%d:0:0\0" % number)
    go.set()
    writer.stop(10)
    assert [text[0] for _, text in files.updated] == ["1", "4", "5"]
    assert "2 RRD values were dropped" in caplog.text


class Watched(threading.Condition):
    """Says when somebody waits with a limit of time: the writer does, while it gathers."""

    def __init__(self) -> None:
        super().__init__()
        self.gathers = threading.Event()

    def wait_for(self, predicate: Callable[[], T], timeout: float | None = None) -> T:
        if timeout is not None:
            self.gathers.set()
        return super().wait_for(predicate, timeout)


def test_a_burst_is_gathered_within_the_limit(
    tmp_path: Path, files: Files, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(rrdwriter, "GATHER_SECONDS", 600.0)
    writer = writer_in(tmp_path, limit=3)
    writer._condition = watched = Watched()
    submit_all(writer, [1])
    assert watched.gathers.wait(10)
    submit_all(writer, [2, 3, 4, 5])
    assert files.updated == []
    writer.stop(10)  # no burst is gathered any more
    assert [text[0] for _, text in files.updated] == ["3", "4", "5"]
    assert "2 RRD values were dropped" in caplog.text


def test_values_that_keep_coming_do_not_put_off_the_writing(
    tmp_path: Path, files: Files, monkeypatch: pytest.MonkeyPatch
) -> None:
    written = threading.Event()
    monkeypatch.setattr(librrd, "update", lambda path, text: written.set())
    monkeypatch.setattr(rrdwriter, "GATHER_SECONDS", 0.05)
    writer = writer_in(tmp_path)
    came = 0
    while came < 10_000 and not written.wait(0.001):
        submit_all(writer, [came])
        came += 1
    writer.stop(10)
    assert came < 10_000


def test_as_many_may_wait_as_are_being_written(
    tmp_path: Path, files: Files, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    entered, go = threading.Semaphore(0), threading.Semaphore(0)

    def update(path: str, text: str) -> None:
        entered.release()
        assert go.acquire(timeout=10)
        files.updated.append((path, text))

    monkeypatch.setattr(librrd, "update", update)
    monkeypatch.setattr(rrdwriter, "GATHER_SECONDS", 0.0)
    writer = writer_in(tmp_path, limit=3)
    submit_all(writer, [0])
    assert entered.acquire(timeout=10)
    submit_all(writer, [1, 2, 3])
    go.release()
    assert entered.acquire(timeout=10)  # writes the first of three
    submit_all(writer, [4, 5, 6, 7])
    go.release(7)
    writer.stop(10)
    assert [text[0] for _, text in files.updated] == ["0", "1", "2", "3", "5", "6", "7"]
    assert "1 RRD values were dropped" in caplog.text


def submit_all(writer: RrdWriter, numbers: Iterable[int]) -> None:
    for number in numbers:
        writer.submit(KEY, b"%d:0:0\0" % number)


def test_errors_do_not_end_the_thread_and_do_not_flood_the_log(
    tmp_path: Path, files: Files, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    def update(path: str, text: str) -> None:
        raise LibrrdError("RRD update error: disk full")

    monkeypatch.setattr(librrd, "update", update)
    writer = writer_in(tmp_path)
    writer.submit(b"foo", b"1\0")
    for _ in range(50):
        writer.submit(KEY, VALUE)
    assert writer.wait_idle(10)
    monkeypatch.setattr(librrd, "update", lambda path, text: files.updated.append((path, text)))
    writer.submit(KEY, VALUE)
    writer.stop(10)
    assert len(files.updated) == 1
    assert len([r for r in caplog.records if r.levelno >= logging.WARNING]) == 1


def test_the_base_directory_is_made(tmp_path: Path, files: Files) -> None:
    """A node without rrdcached has nobody else who makes it."""
    base = tmp_path / "rrdcached/db"
    writer = RrdWriter(base, tmp_path / "sock", LOG)
    writer.submit(KEY, VALUE)
    writer.stop(10)
    assert base.stat().st_mode & 0o777 == 0o755
    assert len(files.created) == 1


@pytest.mark.parametrize("seconds", [-2, 0, 2])
def test_the_first_value_is_later_than_the_beginning_of_its_file(
    tmp_path: Path, files: Files, seconds: int
) -> None:
    """librrd refuses others: the file of a guest that was made at midnight lacked its first value."""
    midnight = int(time.mktime((2026, 12, 24, 0, 0, 0, 0, 0, -1)))
    writer = RrdWriter(tmp_path, tmp_path / "sock", LOG, now=lambda: midnight + 3)
    writer.submit(KEY, b"%d:1000:10\0" % (midnight + seconds))
    writer.stop(10)
    assert files.begun == [midnight if seconds > 0 else midnight - 86400]


def test_a_node_without_the_library_says_so_once_and_not_as_a_warning(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.INFO)
    monkeypatch.setattr(librrd, "SONAME", "libnot-there.so.8")
    monkeypatch.setattr(librrd, "_library", None)
    monkeypatch.setattr(librrd, "_missing", None)
    writer = writer_in(tmp_path)
    for _ in range(3):
        writer.submit(KEY, VALUE)
    writer.stop(10)
    found = [record.levelname for record in caplog.records if "librrd8 is not installed" in record.message]
    assert found == ["INFO"]
    assert len(caplog.records) == 1


def test_a_base_directory_that_cannot_be_made_is_said_once(
    tmp_path: Path, files: Files, caplog: pytest.LogCaptureFixture
) -> None:
    (tmp_path / "file").touch()
    writer = RrdWriter(tmp_path / "file/db", tmp_path / "sock", LOG)
    for _ in range(3):
        writer.submit(KEY, VALUE)
    writer.stop(10)
    assert files.created == []
    assert caplog.text.count("no RRD files") == 1


class TwoClocks:
    """The host's clock is set; the monotonic one is not."""

    def __init__(self) -> None:
        self.wall = 1795354124.0
        self.mono = 0.0

    def sleep(self, seconds: float) -> None:
        self.wall += seconds
        self.mono += seconds


YEARS = 4 * 365 * 86400
NOW = 1795354124


@pytest.fixture(params=["direct", "rrdcached"])
def last_value(request, tmp_path):
    """Reads the time of a file's last value. One variant runs the real rrdcached on the writer's socket."""
    if request.param == "direct":
        yield last_update
        return
    if shutil.which("rrdcached") is None:
        pytest.skip("package rrdcached is missing")
    command = ["rrdcached", "-g", "-l", f"unix:{tmp_path}/sock", "-p", f"{tmp_path}/pid", "-b", str(tmp_path)]
    cached = subprocess.Popen(command, stderr=subprocess.DEVNULL)

    def flushed(path):
        with Rrdcached(tmp_path / "sock") as client, contextlib.suppress(RrdcachedError):
            client.flush(str(path))
        return last_update(path)

    try:
        for _ in range(1000):
            if (tmp_path / "sock").exists():
                break
            time.sleep(0.01)
        yield flushed
    finally:
        cached.terminate()
        cached.wait(10)


def write_once(tmp_path, node, *seconds):
    """Write values with a new writer, as pmxcfs does after a restart."""
    writer = RrdWriter(tmp_path, tmp_path / "sock", LOG, now=lambda: NOW + 600)
    for second in seconds:
        writer.submit(b"pve-storage-9.0/%s/local" % node, b"%d:1000:10\0" % second)
    writer.stop(10)


@pytest.mark.parametrize("node", [b"n1", b"renamed"])
@pytest.mark.parametrize("age", [0, 5])
def test_repeated_value_is_skipped_after_a_restart_or_rename(tmp_path, last_value, caplog, node, age):
    write_once(tmp_path, b"n1", NOW - 10, NOW)
    if node != b"n1":
        rename_node(tmp_path, tmp_path / "sock", "n1", node.decode())
    write_once(tmp_path, node, NOW - age, NOW + 10)
    assert caplog.text == ""
    assert last_value(tmp_path / "pve-storage-9.0" / node.decode() / "local") == NOW + 10


def test_file_far_ahead_of_the_values_is_reported(tmp_path, last_value, caplog):
    write_once(tmp_path, b"n1", NOW + 600)
    last_value(tmp_path / "pve-storage-9.0/n1/local")
    write_once(tmp_path, b"n1", NOW)
    assert "illegal attempt" in caplog.text


def test_a_graph_goes_on_after_a_clock_that_was_ahead(tmp_path: Path, last_value) -> None:
    """That of another node at once, the own one an hour after the clock was set right."""
    clocks = TwoClocks()
    writer = RrdWriter(tmp_path, tmp_path / "sock", LOG, now=lambda: clocks.wall, mono=lambda: clocks.mono)

    def tell(storage: str, date: float) -> int:
        """The file's last value afterwards."""
        writer.submit(b"pve-storage-9.0/" + storage.encode(), b"%d:1000:10\0" % date)
        assert writer.wait_idle(10)
        return last_value(tmp_path / "pve-storage-9.0" / storage)

    try:
        assert tell("n2/local", clocks.wall + YEARS) == clocks.wall
        clocks.wall += YEARS
        assert tell("n1/local", clocks.wall) == clocks.wall
        clocks.sleep(60)
        clocks.wall -= YEARS
        assert tell("n1/local", clocks.wall) > clocks.wall
        clocks.sleep(3000)
        assert tell("n1/local", clocks.wall) > clocks.wall
        clocks.sleep(601)
        assert tell("n1/local", clocks.wall) == clocks.wall
        clocks.sleep(10)
        assert tell("n1/local", clocks.wall) == clocks.wall
    finally:
        writer.stop(10)


def test_a_clock_that_stays_in_1970_deletes_nothing(tmp_path: Path) -> None:
    clocks = TwoClocks()
    writer = RrdWriter(tmp_path, tmp_path / "none", LOG, now=lambda: clocks.wall, mono=lambda: clocks.mono)
    writer.submit(KEY, b"%d:1000:10\0" % clocks.wall)
    assert writer.wait_idle(10)
    path = tmp_path / "pve-storage-9.0/n1/local"
    before = path.read_bytes()
    clocks.wall = 86400.0
    for _ in range(5):
        clocks.sleep(3600)
        writer.submit(KEY, b"%d:1000:10\0" % clocks.wall)
        assert writer.wait_idle(10)
    writer.stop(10)
    assert path.read_bytes() == before


@pytest.mark.parametrize(
    ("status", "free_gib", "exists", "is_written"),
    [
        ("running", 5, False, True),
        ("stopped", 5, False, False),
        ("running", 3, False, False),
        ("stopped", 3, True, True),
    ],
)
def test_guest_gets_a_file_once_it_runs_and_if_there_is_room(
    tmp_path, files, monkeypatch, status, free_gib, exists, is_written
):
    monkeypatch.setattr(
        "os.statvfs", lambda _: SimpleNamespace(f_frsize=1 << 30, f_blocks=100, f_bavail=free_gib)
    )
    (path := tmp_path / "pve-vm-9.0/100").parent.mkdir()
    if exists:
        path.write_bytes(b"RRD")
    writer = writer_in(tmp_path)
    writer.submit(b"pve-vm-9.0/100", GUEST.value({"status": status, "time": 1795354124}))
    writer.stop(10)
    assert (path.exists(), bool(files.updated)) == (is_written, is_written)
