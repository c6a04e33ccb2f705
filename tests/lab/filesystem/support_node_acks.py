"""Runs inside a node: writes one file after the other, and tells of each when it was acknowledged.

    support_node_acks.py DIRECTORY NAME

Prints the number of each file whose open, write and close succeeded; failed ones are left out and the next
number is tried. Goes on until it is killed. All nodes write in the same part of each PERIOD: without a pause
Corosync's token would never rest, and three real-time processes would keep this machine's processors from all
else. Standard library only.
"""

from __future__ import annotations

import itertools
import os
import sys
import time

BURST, PERIOD = 0.1, 0.4
"""Seconds, by the clock that all nodes share."""
PAUSE_AFTER_ERROR = 0.05
"""Seconds; without a file system every call fails at once."""


def main() -> None:
    directory, name = sys.argv[1:]
    for number in itertools.count():
        phase = time.time() % PERIOD
        if phase > BURST:
            time.sleep(PERIOD - phase)
        try:
            fd = os.open(f"{directory}/{name}-{number}", os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o640)
            try:
                os.write(fd, content(name, number))
            finally:
                os.close(fd)
        except OSError as error:
            print(f"error {error.errno}", flush=True)
            time.sleep(PAUSE_AFTER_ERROR)
        else:
            print(number, flush=True)


def content(name: str, number: int) -> bytes:
    return f"{name} wrote {number}\n".encode()


if __name__ == "__main__":
    main()
