"""A directory of the machine that several nodes see and write: what an NFS share is to hosts."""

from __future__ import annotations

from collections.abc import Sequence
from pathlib import Path

from lab.node import Node


def share(directory: Path, nodes: Sequence[Node], place: str, *, lasting: bool = False) -> None:
    """Mount ``directory`` at ``place`` in each of the nodes, until they are switched off.

    ``lasting``: at their next starts as well, before anything runs, as if it stood in their fstab.
    """
    for node in nodes:
        if lasting:
            node.bind_at_start(directory, place)
        node.mount(directory, place)
