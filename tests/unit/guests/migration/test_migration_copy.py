"""The pipe that carries a stopped VM's disk: failures, stalls, interruption and the choice of format."""

from __future__ import annotations

import signal
from pathlib import Path

import pytest

from quorate.guests.core.volumes import stream as volume_stream
from quorate.guests.migration import copy
from quorate.guests.migration.protocol import MigrationError
from quorate.node.host import Host
from quorate.storage import stall
from quorate.storage.stall import StalledError

SEND = "head -c 300000 /dev/zero"
SPEEDS = pytest.mark.parametrize("speed", [0, 10_000_000])
VOLUME = "local:106/vm-106-disk-0.raw"


def pipe(send, receive, speed=0, say=print):
    return volume_stream.pipe(
        ["sh", "-c", send], ["sh", "-c", receive], speed, volume_stream.Meter(VOLUME, say)
    )


@SPEEDS
def test_every_byte_arrives(speed):
    assert pipe(SEND, "wc -c", speed) == "300000\n"


@SPEEDS
def test_either_end_can_fail(speed):
    with pytest.raises(volume_stream.StreamError, match=r"^no such volume$"):
        pipe("echo no such volume >&2; exit 1", "cat", speed)
    for send in ("exec cat /dev/zero", "exec sleep 600"):
        with pytest.raises(volume_stream.StreamError, match=r"^no space left"):
            pipe(send, "echo no space left >&2; exit 1", speed)


@pytest.mark.timeout(20)
@SPEEDS
@pytest.mark.parametrize("stream", ["", ">&2"])
def test_a_lot_of_messages_stops_neither_end(speed, stream):
    receive = f"yes too much | head -c 200000 {stream}; wc -c >&2; echo ended"
    assert pipe("yes | head -c 200000 >&2; printf 12345", receive, speed).endswith("ended\n")


def test_failure_is_reported_with_its_last_lines():
    with pytest.raises(volume_stream.StreamError, match=r"too much\nno space left$") as caught:
        pipe("yes too much | head -c 198000 >&2; echo no space left >&2; exit 1", "cat")
    assert len(str(caught.value)) < 5000


def test_sender_may_exit_after_the_receiver():
    assert pipe("printf 12345; exec >&-; sleep 0.3", "cat") == "12345"


def test_program_that_cannot_be_started_fails_the_migration(monkeypatch):
    monkeypatch.setattr(volume_stream, "WITH_US", ("/nowhere/setpriv", "--"))
    with pytest.raises(volume_stream.StreamError, match="No such file or directory"):
        pipe(SEND, "cat")


@pytest.mark.parametrize(
    ("send", "receive", "message"),
    [
        ("exec sleep 600", "exec cat", "reading the disk"),
        ("exec cat /dev/zero", "exec sleep 600", "writing the disk on the target"),
        ("true", "exec sleep 600", "writing the end of the disk on the target"),
    ],
)
def test_stalled_end_times_out(monkeypatch, send, receive, message):
    monkeypatch.setattr(stall, "STALL_TIMEOUT", 0.8)
    with pytest.raises(StalledError, match=f"{message} made no progress"):
        pipe(send, receive)


def test_slow_transfer_outlasts_the_stall_timeout_and_logs_progress(monkeypatch):
    monkeypatch.setattr(stall, "STALL_TIMEOUT", 1.5)
    monkeypatch.setattr(volume_stream, "REPORT_INTERVAL", 0.2)
    log = []
    assert pipe(SEND, "wc -c", 150_000, log.append) == "300000\n"
    assert log[0].startswith(f"'{VOLUME}': transferred ")


def test_interruption_stops_both_ends(monkeypatch):
    started, start = [], volume_stream._start
    monkeypatch.setattr(
        volume_stream, "_start", lambda *arguments: started.append(start(*arguments)) or started[-1]
    )
    monkeypatch.setattr(volume_stream, "REPORT_INTERVAL", 0.2)
    # Not by a real SIGINT, which a test run in the background ignores
    with pytest.raises(KeyboardInterrupt):
        pipe(
            "exec sleep 600", "exec sleep 600", say=lambda _: signal.default_int_handler(signal.SIGINT, None)
        )
    assert [process.returncode for process in started] == [-signal.SIGKILL] * 2


@pytest.fixture
def migrate(tmp_path: Path, monkeypatch):
    """Run `copy_disk` with a shell in place of SSH, and a pvesm whose ``apiinfo`` runs the given command."""
    ssh, pvesm = tmp_path / "ssh", tmp_path / "pvesm"
    ssh.write_text(f'#!/bin/sh\nshift\nPATH={tmp_path}:$PATH exec sh -c "$*"\n')
    ssh.chmod(0o755)
    monkeypatch.setattr("quorate.cluster.keys.ssh.member_command", lambda *_: [str(ssh), "root@n2"])
    monkeypatch.setattr(copy, "ALIVE", ())
    monkeypatch.setattr(copy, "own_command", lambda _: [str(pvesm)])

    def run(apiinfo, log):
        imported = "echo \"successfully imported '$2 from $(cat) as $3'\""
        pvesm.write_text(
            f"#!/bin/sh\ncase $1 in apiinfo) {apiinfo};; export) echo $3;; *) {imported};; esac\n"
        )
        pvesm.chmod(0o755)
        return copy.copy_disk(Host(), VOLUME, "fast", node="n2", address="n2", speed=0, say=log.append)

    return run


def test_sparse_format_is_used_if_the_target_lists_it(migrate):
    log = []
    volid = migrate("echo FORMATS raw+size raw+sparse raw+future", log)
    assert volid == "fast:106/vm-106-disk-0.raw from raw+sparse as raw+sparse"
    assert log[-1].startswith("sent 11 bytes")


def test_older_target_gets_the_full_stream(migrate):
    log = []
    assert migrate("[ $# = 1 ] && echo APIVER 15", log).endswith("from raw+size as raw+size")
    assert log[0] == f"node 'n2' cannot import sparse streams: sending '{VOLUME}' in full"


def test_unreachable_target_is_not_taken_for_an_older_one(migrate):
    with pytest.raises(MigrationError, match=r"(?s)to storage 'fast' failed - .*Connection refused"):
        migrate("echo Connection refused >&2; exit 255", [])
