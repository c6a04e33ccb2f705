"""Clients that write to `/etc/pve` and ask for the page while nodes are upgraded, and what they lost."""

from __future__ import annotations

import re
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from types import TracebackType

from lab import Node

WRITER = """i=0
while [ ! -e /run/enough ]; do
    i=$((i + 1))
    echo "$i" | dd of="/etc/pve/written/$1-$i" 2>/dev/null && echo "wrote $1-$i"
    sleep 0.05
done
"""
"""Says what was acknowledged. A node's own writes fail while its own file system restarts."""
READER = """while [ ! -e /run/enough ]; do
    for address in "$@"; do
        started=$(date +%s.%N)
        code=$(curl -sk -m 20 -o /dev/null -w '%{http_code}' "https://$address:8006/api2/json/version")
        echo "$started $(date +%s.%N) $address $code"
    done
    sleep 0.1
done
"""


class Clients:
    """On every node: one that writes, and one that asks all nodes.

    Leaving it checks that nothing was lost, and that a node was only silent while it was upgraded itself.
    """

    def __init__(self, nodes: Sequence[Node]) -> None:
        self._nodes = nodes
        self._windows: dict[str, tuple[float, float]] = {}

    def __enter__(self) -> Clients:
        self._nodes[0].run(["mkdir", "/etc/pve/written"])
        addresses = [node.address() for node in self._nodes]
        self._writers = [node.start_process(["sh", "-c", WRITER, "sh", node.name]) for node in self._nodes]
        self._readers = [node.start_process(["sh", "-c", READER, "sh", *addresses]) for node in self._nodes]
        return self

    @contextmanager
    def upgrading(self, node: Node) -> Iterator[None]:
        started = time.time()
        yield
        self._windows[node.address()] = (started, time.time())

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for node in self._nodes:
            node.run(["touch", "/run/enough"])
        written = [writer.stdout.read() for writer in self._writers]
        answers = [line.split() for reader in self._readers for line in reader.stdout.read().splitlines()]
        for process in (*self._writers, *self._readers):
            process.kill()
        if error is None:
            self._check(written, answers)
        for node in self._nodes:
            node.run(["rm", "/run/enough"])
        self._nodes[0].run(["rm", "-r", "/etc/pve/written"], timeout=900)  # up to 15,000 files

    def _check(self, written: Sequence[str], answers: Sequence[Sequence[str]]) -> None:
        acknowledged = {name for text in written for name in re.findall(r"^wrote (\S+)$", text, re.MULTILINE)}
        assert len(acknowledged) > len(self._nodes)
        for node in self._nodes:
            assert acknowledged <= set(node.run(["ls", "/etc/pve/written"]).stdout.split())
        unanswered = [
            (address, begun, ended, code)
            for begun, ended, address, code in answers
            if code != "401"
            and (float(ended) < self._windows[address][0] or float(begun) > self._windows[address][1])
        ]
        assert unanswered == []
