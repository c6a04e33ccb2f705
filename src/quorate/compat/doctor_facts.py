"""Released ways to collect all of the doctor's facts at once. The table of checks now collects each part."""

from __future__ import annotations

import time
from dataclasses import replace
from functools import partial
from typing import Any

from quorate.doctor.checks import zfs
from quorate.doctor.disks import stuck_shares
from quorate.doctor.facts import Facts
from quorate.doctor.gather import LOCAL_SECONDS, gather_with_strangers
from quorate.doctor.storages import TIMEOUT, read_failing_disks, read_pools, read_storages
from quorate.node.background_call import Look
from quorate.node.host import Host


def gather(host: Host, timeout: float = LOCAL_SECONDS) -> Facts:
    """Collect all facts, by default within 30 s even if checks hang. ``timeout``: for local checks."""
    end = time.monotonic() + timeout
    storages, stuck = StorageChecks(host), Look(partial(stuck_shares, host.settings))
    facts = replace(gather_with_strangers(host, timeout), stuck=stuck.result(end) or ())
    failures = [f"the shares: {stuck.failure}"] if stuck.failure else []
    return storages.added_to(replace(facts, unchecked=[*facts.unchecked, *failures]))


class StorageChecks:
    """Starts all checks at once, in the background."""

    def __init__(self, host: Host) -> None:
        self._deadline = time.monotonic() + TIMEOUT
        self._storages = Look(partial(read_storages, host))
        self._pools = Look(partial(read_pools, host))
        self._pool_troubles = Look(partial(zfs.diagnose, host))
        self._disks = Look(partial(read_failing_disks, host))

    def added_to(self, facts: Facts) -> Facts:
        looks: dict[str, Look[Any]] = {"the ZFS pools": self._pools, "SMART": self._disks}
        looks["ZFS's error counts"] = self._pool_troubles
        if facts.mounted:
            looks["the storages"] = self._storages
            facts = replace(facts, storages=self._storages.result(self._deadline) or ())
        pools, disks = self._pools.result(self._deadline), self._disks.result(self._deadline)
        facts = replace(facts, zfs_troubles=self._pool_troubles.result(self._deadline) or ())
        unchecked = [f"{name}: {look.failure}" for name, look in looks.items() if look.failure]
        return replace(
            facts, zfs_pools=pools or {}, failing_disks=disks or {}, unchecked=[*facts.unchecked, *unchecked]
        )
