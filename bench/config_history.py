"""The part `config-history`: one guest's history among a million revisions, against ten thousand."""

from __future__ import annotations

import time
from contextlib import closing
from pathlib import Path
from tempfile import TemporaryDirectory

from bench import lines
from bench.measure import Figures, Report
from quorate.api.dispatch.caller import Caller
from quorate.base.settings import Settings
from quorate.cfs.client import Cfs
from quorate.history.listing import Filter, Reader
from quorate.revisions.database import connect, opened, packed
from quorate.schema import Context

PER_GUEST = 50
_FILL = """
WITH RECURSIVE numbers(n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < :count)
INSERT INTO revisions (path, vmid, version, first, writer, node, time, change, old, new, split, content)
SELECT 'nodes/n1/qemu-server/' || (100 + n % :guests) || '.conf', 100 + n % :guests, n, n, 1, 'n1', n,
    printf('%012x', n), :old, :new, :split, :content FROM numbers
"""
_RECORDS = "INSERT INTO changes (id, time, vmid, operation) SELECT change, time, vmid, 'PUT' FROM revisions"


def config_history(figures: Figures, rounds: int, report: Report) -> None:
    with TemporaryDirectory() as directory:
        sizes = ((lines.HISTORY_SMALL, 10_000), (lines.HISTORY_LARGE, 1_000_000))
        for _, count in sizes:
            report(f"generating {count} revisions")
            with closing(connect(Path(directory, str(count)), create=True)) as db:
                db.execute(
                    _FILL, {"count": count, "guests": count // PER_GUEST, **packed(b"a: 1\n", b"a: 2\n")}
                )
                db.execute(_RECORDS)
        settings = Settings(root=Path(directory))
        caller = Caller.of(Context(settings=settings, user="root@pam", node="n1"))
        for number in range(rounds):
            for line, count in sizes:
                began = time.perf_counter()
                with opened(Path(directory, str(count))) as db:
                    reader = Reader(db, Cfs(settings), caller)
                    found = [*map(reader.describe, reader.changes(Filter(guest=100 + number)))]
                figures.add(line, time.perf_counter() - began)
                assert len(found) == PER_GUEST
