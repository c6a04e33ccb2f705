"""Collects what the HA status explains, and the warnings for a guest that is put under HA."""

from __future__ import annotations

import time

from quorate.base.settings import Settings
from quorate.ha.explanations import Facts, LocalWatchdog
from quorate.ha.fencing.votes import read_vote_config
from quorate.ha.store import HaStore
from quorate.ha.watchdog.resets import last_reset
from quorate.ha.watchdog.state import read_status


def read_facts(store: HaStore) -> Facts:
    """Read the state of this node and the cluster. Needs no privileges. Raises CfsError."""
    members, now = store.members(), time.time()
    resets = {node: last_reset(store.cfs, node) for node in members}
    votes = read_vote_config(store.host) if len(members) == 2 else None
    return Facts(
        node=store.host.node,
        now=now,
        quorate=store.cfs.quorate(),
        members=members,
        config=store.config(),
        manager=store.manager(),
        agents=store.agents(),
        watchdog=_local_watchdog(store.host.settings),
        last_resets={
            node: each.describe(node) for node, each in resets.items() if each and each.is_recent(now)
        },
        lacks_third_vote=votes is not None and not votes.device_votes,
    )


def _local_watchdog(settings: Settings) -> LocalWatchdog | None:
    status = read_status(settings)
    if status is None or not (status.error or status.is_armed(time.monotonic())):
        return None
    return LocalWatchdog(clients=status.clients, error=status.error)
