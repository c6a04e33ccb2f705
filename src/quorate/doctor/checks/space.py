"""Finds full storages in what pvestatd has measured. Touches no storage."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from quorate.doctor.problems import Kind, Trouble
from quorate.node.host import Host
from quorate.protection.snapshot import Snapshot
from quorate.storage.status import read_alerts

FULL_SHARE: Final = 0.95


def check_space(host: Host) -> list[Trouble]:
    """Raises CfsError."""
    return [*full_storages(Snapshot(host))]


def full_storages(snapshot: Snapshot) -> Iterator[Trouble]:
    node, thin = snapshot.host.node, read_alerts(snapshot.host.settings).warnings
    for name in snapshot.state.storages:
        listing, subject = f"pvesm list {name}", f"storage/{node}/{name}"
        if name in thin:
            yield Trouble(
                Kind.THIN_POOL_FULL, f"storage '{name}': {thin[name]}", (listing, "pvecm doctor"), subject
            )
        elif (share := snapshot.used_share(node, name)) >= FULL_SHARE:
            yield Trouble(Kind.STORAGE_FULL, f"storage '{name}': {share:.0%} is used", (listing,), subject)
