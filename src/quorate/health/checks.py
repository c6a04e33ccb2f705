"""The checks that each node runs by itself: the common table, with light forms of the doctor's deep ones."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import Final

from quorate.config.lines import decode
from quorate.config.storage import FILE as STORAGE_FILE, skipped_storages
from quorate.doctor.checks import table, zfs
from quorate.doctor.checks.ha import check_ha
from quorate.doctor.checks.space import FULL_SHARE as FULL_SHARE, full_storages
from quorate.doctor.checks.table import QUICK, RARE, REGULAR, Check, by_rules
from quorate.doctor.disks import stuck_shares
from quorate.doctor.facts import StorageState
from quorate.doctor.gather import gather_cluster
from quorate.doctor.problems import CLUSTER, Kind, Trouble
from quorate.doctor.rules import troubles
from quorate.doctor.services import probe_api
from quorate.doctor.storages import read_failing_disks, read_pools
from quorate.guests.core.replicas.jobs import local_jobs
from quorate.node.host import Host
from quorate.protection.snapshot import STALE_SECONDS, Snapshot
from quorate.storage.status import read_alerts

LOCAL_SECONDS: Final = 20.0
"""Longer than the doctor's: nobody waits, and the node may be busy."""
COVERED_ELSEWHERE: Final = frozenset(
    {
        *(Kind.NO_QUORUM, Kind.NODE_OFFLINE),  # by the verdict, without delay
        *(Kind.HA_NO_FAILOVER, Kind.HA_MEMORY, Kind.BACKUP_UNAVAILABLE),  # for each guest
    }
)
_SEEN_FROM_OUTSIDE: Final = frozenset(
    {
        Kind.CLOCK_SKEW,
        Kind.SSH_REFUSED,
        Kind.STALE_HOST_KEY,
        Kind.API_UNREACHABLE,
        Kind.DEAD_ADDRESS,
        Kind.WRONG_KEY,
    }
)


def _unchecked(texts: Iterable[str]) -> list[Trouble]:
    return [Trouble(Kind.CHECK_FAILED, text, ("pvecm doctor",)) for text in texts]


def _node(host: Host) -> list[Trouble]:
    facts = gather_cluster(host, LOCAL_SECONDS, only=())
    stopped = dict(facts.stopped_units)
    if (
        local_jobs(host)
        and host.run(["systemctl", "is-active", "--quiet", "pvescheduler"], check=False).status
    ):
        stopped["pvescheduler"] = "inactive, so no replication job runs"
    found = troubles(replace(facts, stopped_units=stopped)) + _unchecked(facts.unchecked)
    if not stopped.keys() & {"pveproxy", "pvedaemon"} and (failure := probe_api(host.local_ip())):
        commands = ("journalctl -b -u pveproxy -u pvedaemon", "systemctl restart pvedaemon pveproxy")
        found.append(Trouble(Kind.API_UNREACHABLE, f"{host.node}: {failure.reason}", commands))
    return found


def _neighbour(host: Host) -> list[Trouble]:
    """Log in to the next member only, so that the cost does not grow with the cluster."""
    others = [
        name for name, member in host.cfs.members().nodes.items() if member.online and name != host.node
    ]
    if not others:
        return []
    name = min(others, key=lambda other: (other < host.node, other))
    facts = gather_cluster(host, LOCAL_SECONDS, only=[name])
    slow = (text for text in facts.unchecked if f" of {name}: " in text)
    return [each for each in troubles(facts) if each.kind in _SEEN_FROM_OUTSIDE] + _unchecked(slow)


def _ha(host: Host) -> list[Trouble]:
    checkup, own = check_ha(host, [host.node]), ("", CLUSTER, f"node/{host.node}")
    return [each for each in checkup.troubles if each.subject in own] + _unchecked(checkup.unchecked)


def _storages(host: Host) -> list[Trouble]:
    """Evaluate what pvestatd has measured."""
    snapshot = Snapshot(host)
    if snapshot.now - (snapshot.state.clock(host.node) or 0) > STALE_SECONDS:
        return by_rules(
            host, stopped_units={"pvestatd": "it sends no status, so that of storages is unknown"}
        )
    failures = {
        name: snapshot.state.inactive.get(host.node, {}).get(name) or "it does not respond, or was just added"
        for name, storage in snapshot.state.storages.items()
        if storage.is_for(host.node) and snapshot.storage_problem(host.node, name)
    }
    failures |= skipped_storages(decode(host.cfs.read_fresh(STORAGE_FILE) or b""))
    states = [StorageState(name=name, failure=text) for name, text in failures.items()]
    read_only = read_alerts(host.settings).read_only
    states += (StorageState(name=name, read_only=text) for name, text in read_only.items())
    return [*by_rules(host, storages=states), *full_storages(snapshot)]


CHECKS: Final = (
    Check("HA", _ha, interval=QUICK),
    Check("the storages", _storages, interval=QUICK),
    Check("the ZFS pools", lambda host: by_rules(host, zfs_pools=read_pools(host)), interval=QUICK),
    Check("this node", _node, interval=REGULAR),
    Check("the shares", lambda host: by_rules(host, stuck=stuck_shares(host.settings)), interval=REGULAR),
    Check("ZFS's error counts", zfs.diagnose, interval=REGULAR),
    Check("the next node", _neighbour),
    Check("SMART", lambda host: by_rules(host, failing_disks=read_failing_disks(host)), interval=RARE),
    *(check for check in table.CHECKS if not check.is_deep),
)
