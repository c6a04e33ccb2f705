"""Asks many running VMs at once which of their replication bitmaps are empty."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from contextlib import suppress

from quorate.base.settings import Settings
from quorate.guests.qemu.confinement.descriptors import FileSets
from quorate.guests.qemu.disk_view.graph import node_path
from quorate.guests.qemu.qmp.monitor_protocol import Conversation, counter
from quorate.guests.qemu.qmp.monitors import Monitors
from quorate.guests.qemu.write_tracking.bitmaps import PREFIX
from quorate.storage.replicas.clusters import CLUSTER, Ranges

Counts = Mapping[str, Mapping[str, int | None]]
"""Dirty bytes by the path of a writable disk and by state."""


def query_counts(settings: Settings, vmids: Collection[int]) -> dict[int, Counts]:
    """A VM that does not respond in time has no counts, nor has a disk below the filters of a backup."""
    conversations = {vmid: _BlockConversation() for vmid in vmids}
    Monitors(settings).converse_with_all(conversations)
    return {
        vmid: conversation.counts(FileSets(settings, vmid)) for vmid, conversation in conversations.items()
    }


class CountedBitmaps:
    """A `tracker.Bitmaps` that serves only `Tracker.unchanged`."""

    def __init__(self, counts: Counts, path_of: Callable[[str], str]) -> None:
        self._counts, self._path_of = counts, path_of

    def states(self, volid: str) -> Collection[str] | None:
        return self._counts.get(node_path(self._path_of(volid)))

    def read(self, volid: str, state: str) -> Ranges:
        """Return a placeholder if anything has changed."""
        return () if self._counts[node_path(self._path_of(volid))][state] == 0 else ((0, CLUSTER),)

    def add(self, volid: str, state: str) -> None:
        raise NotImplementedError

    def remove(self, volid: str, state: str) -> None:
        raise NotImplementedError


class _BlockConversation(Conversation):
    def counts(self, sets: FileSets) -> Counts:
        with suppress(TypeError, KeyError, AttributeError, ValueError):
            images = (block["inserted"] for block in self._answers["query-block"] if "inserted" in block)
            return {
                node_path(sets.with_path(image["file"])): {
                    bitmap["name"].removeprefix(PREFIX): counter(bitmap["count"])
                    for bitmap in image.get("dirty-bitmaps", ())
                    if bitmap.get("name", "").startswith(PREFIX) and bitmap["recording"]
                }
                for image in images
                if not image["ro"]
            }
        return {}

    def _commands(self) -> bytes:
        return self._ask("query-block")
