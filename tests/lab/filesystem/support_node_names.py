"""Runs inside a node: several processes make, look up, rename and remove the same few names.

    support_node_names.py DIRECTORY

What fails is left out, since other nodes do the same. Goes on until it is killed. All of them work in the
same part of each PERIOD, as in support_node_acks.py. Standard library only.
"""

from __future__ import annotations

import contextlib
import os
import random
import sys
import time

PROCESSES = 4
NAMES = 12
BURST, PERIOD = 0.2, 0.6
"""Seconds, by the clock that all nodes share."""
PAUSE_AFTER_ERROR = 0.01
"""Seconds; without a file system every call fails at once."""


def main() -> None:
    number = next((number for number in range(1, PROCESSES) if os.fork() == 0), 0)
    work(sys.argv[1], number)


def work(directory: str, seed: int) -> None:
    chance = random.Random(seed)
    while True:
        phase = time.time() % PERIOD
        if phase > BURST:
            time.sleep(PERIOD - phase)
        one, other = (f"{directory}/{chance.randrange(NAMES)}" for _ in range(2))
        try:
            os.mkdir(one)  # noqa: PTH102
            with contextlib.suppress(FileNotFoundError):
                os.stat(other)  # noqa: PTH116
            os.rename(one, other)  # noqa: PTH104
            os.rmdir(other)  # noqa: PTH106
        except OSError:
            time.sleep(PAUSE_AFTER_ERROR)


if __name__ == "__main__":
    main()
