"""Helpers for tests that kill and restart pmxcfs on lab nodes."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from contextlib import contextmanager

from lab import Node, Process, wait_for
from tests.lab.filesystem.support_fs import service_is_up, start_script

ANSWER_SECONDS = 60.0
KILLED = r"pve-cluster\.service: (Main process exited, code=killed|Failed with result 'signal')"
"""What systemd says about a daemon that was killed."""
REPLACED = r"changes of this node are replaced by the cluster's state: .*; they are kept in /var/lib/"


class Acknowledged:
    """Files written without a pause in a node, and the numbers of those that were acknowledged."""

    def __init__(self, node: Node, directory: str) -> None:
        self.name = node.name
        self.numbers: list[int] = []
        self._process: Process = start_script(node, "support_node_acks.py", directory, node.name)
        self._reader = threading.Thread(target=self._read, name=f"acks-{node.name}", daemon=True)
        self._reader.start()

    def _read(self) -> None:
        for line in self._process.stdout:
            if not line.startswith("error"):
                self.numbers.append(int(line))

    def wait_more(self, count: int = 20) -> None:
        """Until so many more were acknowledged."""
        goal = len(self.numbers) + count
        wait_for(
            lambda: len(self.numbers) >= goal,
            timeout=ANSWER_SECONDS,
            what=f"{count} more acknowledged files on {self.name}",
        )

    def stop(self) -> None:
        self._process.signal(9)
        self._reader.join(ANSWER_SECONDS)
        self._process.kill()


@contextmanager
def writing(nodes: list[Node], directory: str) -> Iterator[dict[str, Acknowledged]]:
    """All these nodes write files during the block."""
    writers = {node.name: Acknowledged(node, directory) for node in nodes}
    try:
        yield writers
    finally:
        for writer in writers.values():
            writer.stop()


def all_numbers(writers: dict[str, Acknowledged]) -> dict[str, list[int]]:
    """What each writer was told so far."""
    return {name: list(writer.numbers) for name, writer in writers.items()}


def wait_restarted(node: Node, before: int) -> None:
    """Until systemd has started pmxcfs again after the death of process ``before``, with a new mount."""

    def restarted() -> bool:
        text = node.run(["cat", "/run/pve-cluster.pid"], check=False).stdout  # systemd removes it meanwhile
        return text not in ("", f"{before}\n") and service_is_up(node)

    wait_for(
        restarted,
        timeout=ANSWER_SECONDS,
        what=f"pmxcfs on {node.name} to be started again",
        seen=lambda: node.journal("pve-cluster", "-n", "20"),
    )
