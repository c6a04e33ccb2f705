"""Runs inside the Debian guest (standard library only): rewrites and verifies memory and disk blocks.

Each round appends a block to LOG and overwrites one of RING, both with O_DIRECT, flushes them, and then
prints the round's number. On a mismatch it exits with a message. The test imports the same module to verify
the files from outside.
"""

from __future__ import annotations

import hashlib
import itertools
import mmap
import os
import sys
import time

DIRECTORY = "/var/tmp"
LOG, RING = "workload.log", "workload.ring"
BLOCK = 4096
RING_BLOCKS = 64
MEMORY_PAGES = 2048
PAGES_PER_ROUND = 32
"""The 8 MiB are rewritten every 64 rounds, so several times during a migration."""
PAUSE_SECONDS = 0.05
"""Leaves the node's single emulated CPU to the migration most of the time."""


def block(name: str, number: int) -> bytes:
    """Return the content that round ``number`` writes to ``name``."""
    return hashlib.sha256(f"{name} {number}".encode()).digest() * (BLOCK // 32)


def damaged_blocks(log: bytes, ring: bytes, acknowledged: int) -> list[tuple[str, int]]:
    """List the blocks of the first ``acknowledged`` rounds that the files lack, as (file, round).

    LOG tells which later rounds began; their acknowledgements were lost, but they may have overwritten RING.
    """
    damaged = [(LOG, n) for n in range(acknowledged) if _slot(log, n) != block(LOG, n)]
    begun = max(acknowledged, len(log) // BLOCK)
    for number in range(max(0, acknowledged - RING_BLOCKS), acknowledged):
        allowed = [block(RING, later) for later in range(number, begun, RING_BLOCKS)]
        if _slot(ring, number % RING_BLOCKS) not in allowed:
            damaged.append((RING, number))
    return damaged


class DirectFile:
    """A new file whose reads and writes bypass the guest's page cache."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._fd = os.open(name, os.O_RDWR | os.O_CREAT | os.O_TRUNC | os.O_DIRECT, 0o600)
        self._buffer = mmap.mmap(-1, BLOCK)  # page-aligned, as O_DIRECT requires

    def write(self, slot: int, number: int) -> None:
        self._buffer[:] = block(self._name, number)
        if os.pwrite(self._fd, self._buffer, slot * BLOCK) != BLOCK:
            sys.exit(f"{self._name}: short write in round {number}")
        os.fdatasync(self._fd)

    def verify(self, slot: int, number: int) -> None:
        size = os.preadv(self._fd, [self._buffer], slot * BLOCK)
        if self._buffer[:size] != block(self._name, number):
            sys.exit(f"{self._name}: the block of round {number} is damaged")


def rewrite_memory(memory: mmap.mmap, number: int) -> None:
    """Verify the pages that this round overwrites, then overwrite them."""
    period = MEMORY_PAGES // PAGES_PER_ROUND
    old = block("memory", number - period) if number >= period else bytes(BLOCK)
    new = block("memory", number)
    for page in range(number % period, MEMORY_PAGES, period):
        span = slice(page * BLOCK, (page + 1) * BLOCK)
        if memory[span] != old:
            sys.exit(f"memory: page {page} is damaged in round {number}")
        memory[span] = new


def main() -> None:
    os.chdir(DIRECTORY)
    log, ring = DirectFile(LOG), DirectFile(RING)
    os.sync()  # the directory entries
    memory = mmap.mmap(-1, MEMORY_PAGES * BLOCK, flags=mmap.MAP_PRIVATE)
    for number in itertools.count():
        rewrite_memory(memory, number)
        if number >= RING_BLOCKS:
            ring.verify(number % RING_BLOCKS, number - RING_BLOCKS)
        log.write(number, number)
        ring.write(number % RING_BLOCKS, number)
        log.verify(number // 2, number // 2)
        os.write(1, b"%d\n" % number)
        time.sleep(PAUSE_SECONDS)


def _slot(data: bytes, slot: int) -> bytes:
    return data[slot * BLOCK : (slot + 1) * BLOCK]


if __name__ == "__main__":
    main()
