"""Runs with the product's libraries: prints the CPU seconds of first syncs, without slapd's.

``/etc/pve`` is a plain directory.
"""

from __future__ import annotations

import io
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import redirect_stdout
from pathlib import Path

from quorate.realmsync.task import sync
from tests.support.directories import group, member, person, slapd
from tests.unit.api.access_world import AccessWorld

GROUP_SIZE = 100


def measure(count: int, rounds: int) -> Iterator[float]:
    with tempfile.TemporaryDirectory() as place, slapd(Path(place, "slapd"), _entries(count)) as server:
        for number in range(rounds):
            world = AccessWorld(Path(place, str(number)))
            options = {**server.options, "sync_attributes": "email=mail"}
            world.call("POST /access/domains", realm="corp", type="ldap", **options)
            started = time.process_time()
            with redirect_stdout(io.StringIO()):
                sync(world.settings, "corp", {"scope": "both"})
            yield time.process_time() - started
            assert world.text("user.cfg").count("@corp") == 2 * count  # as users, and as members


def _entries(count: int) -> str:
    names = [f"user{number}" for number in range(count)]
    people = (person(name, mail=f"{name}@example.test") for name in names)
    starts = range(0, count, GROUP_SIZE)
    return "".join([*people, *(group(f"g{at}", *map(member, names[at : at + GROUP_SIZE])) for at in starts)])


if __name__ == "__main__":
    print(list(measure(*map(int, sys.argv[1:]))))
