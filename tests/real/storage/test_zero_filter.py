"""The NBD server that keeps new block devices thin, with QEMU's client and a sparse file as the device."""

from __future__ import annotations

import random
import socket
import subprocess
import sys
import threading

import pytest

from lab import wait_for
from quorate.storage.transfer.zero_filter import GRANULE, NewDevice, serve

pytestmark = pytest.mark.real
SIZE = 64 * GRANULE + 512


@pytest.fixture
def disk(tmp_path):
    path = tmp_path / "disk"
    with path.open("wb") as file:
        file.truncate(SIZE)
    return path


def qemu_io(path, commands):
    argv = ["qemu-io", "-f", "raw", "-t", "writeback", f"nbd:unix:{path}"]
    argv += [word for command in commands for word in ("-c", command)]
    return subprocess.run(argv, capture_output=True, text=True, check=False, timeout=120)


def run_server(disk, commands):
    path = disk.with_name("socket")
    with subprocess.Popen(
        [sys.executable, "-m", "quorate.storage.transfer.zero_filter", disk, path]
    ) as server:
        try:
            wait_for(path.exists, timeout=60, what="the server's socket")
            done = qemu_io(path, commands)
            assert (done.returncode, server.wait(60)) == (0, 0), done
        finally:
            server.kill()


def test_zeroes_allocate_nothing(disk):
    run_server(disk, ["write -z 0 2M", "write -P 0 2M 2M", "write -P 5 1M 4k", "read -P 5 1M 4k"])
    assert 0 < disk.stat().st_blocks * 512 <= GRANULE


def test_any_sequence_of_writes_and_zeroes_reads_back(disk):
    chance, expected, commands = random.Random(24), bytearray(SIZE), []
    for _ in range(150):
        start = chance.randrange(SIZE // 512) * 512
        length = min(SIZE - start, chance.choice((512, 4096, GRANULE, 3 * GRANULE + 512)))
        option, byte = chance.choice((("-z", 0), ("-P 0", 0), ("-P 9", 9)))
        commands.append(f"write -q {option} {start} {length}")
        expected[start : start + length] = bytes([byte]) * length
    run_server(disk, commands)
    assert disk.read_bytes() == expected


def test_write_with_zeroes_between_its_data_skips_only_those(disk):
    data = b"a" * 512 + bytes(3 * GRANULE) + b"b" * 512
    with disk.open("r+b") as file:
        NewDevice(file.fileno()).write(GRANULE - 512, data)
    assert disk.read_bytes()[GRANULE - 512 :].rstrip(b"\0") == data
    assert disk.stat().st_blocks * 512 <= GRANULE


def test_every_request_fails_after_a_failed_write(disk):
    path = disk.with_name("socket")
    with socket.socket(socket.AF_UNIX) as listener, disk.open("rb") as read_only:
        listener.bind(str(path))
        listener.listen()

        def run():
            with listener.accept()[0] as connection:
                serve(connection, NewDevice(read_only.fileno()))

        server = threading.Thread(target=run, daemon=True)
        server.start()
        done = qemu_io(path, ["write -P 1 0 4k", "read 0 4k"])
        server.join(60)
    assert "write failed: Input/output error" in done.stdout
    assert "read failed: Input/output error" in done.stdout
