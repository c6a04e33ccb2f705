"""Reads the configured and the present votes, without starting a process."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from functools import lru_cache

from quorate.base.dataclass import dataclass
from quorate.cfs.client import CfsError
from quorate.corosync.conf import ConfError, parse, text_of
from quorate.corosync.conf_changes import device_votes, is_two_node, node_votes
from quorate.corosync.errors import CsError, MissingLibraryError
from quorate.corosync.partition import Partition, read_partition
from quorate.corosync.votequorum import Flag, Info, Votequorum
from quorate.ha.engine.trust import Ballot, assess_trust
from quorate.ha.engine.view import QuorumTrust
from quorate.node.host import Host


@dataclass(frozen=True, slots=True, kw_only=True)
class VoteConfig:
    """What corosync.conf says about votes."""

    nodeids: dict[str, int]
    votes: dict[str, int]
    device_votes: int = 0
    tie_breaker: bool = False
    two_node: bool = False
    waits_for_all: bool = False
    """A node that boots gets no quorum until it has seen all others."""


def read_trust(host: Host, powered_off: Collection[str]) -> QuorumTrust:
    """Return what this node's quorum proves. Never fails: votes that cannot be read count as absent."""
    try:
        config = read_vote_config(host)
    except CfsError as err:
        return QuorumTrust(majority=False, contested=True, reason=f"unable to count the votes: {err}")
    if config is None:
        return QuorumTrust()
    partition = read_partition() or _partition_of_pmxcfs(host)
    present = {node for node, nodeid in config.nodeids.items() if nodeid in partition.nodeids}
    ballot = Ballot(
        votes=config.votes,
        present=frozenset({*present, host.node}),
        device_votes=config.device_votes,
        tie_breaker=config.tie_breaker,
    )
    trust = assess_trust(ballot, powered_off)
    if not trust.majority and not partition.quorate:
        return replace(trust, lost=True)
    if trust.majority or not (config.device_votes or config.tie_breaker):
        return trust
    info = _query_votes(config.nodeids.get(host.node, 0))
    if info is None:
        return trust
    unforced = info.highest_expected >= sum(config.votes.values()) + config.device_votes
    ballot = replace(
        ballot, device_present=Flag.QDEVICE_CAST_VOTE in info.flags, tie_won=info.quorate and unforced
    )
    return assess_trust(ballot, powered_off)


def why_no_failover(host: Host) -> str | None:
    """Return why no node can fail and leave the others a majority, or None. Raises CfsError."""
    config = read_vote_config(host)
    if config is None or len(config.votes) < 2:
        return "the cluster has only one node"
    if len(config.votes) == 2 and not config.device_votes:
        return "two nodes need a QDevice for it; see 'pvecm qdevice setup'"
    return None


def indispensable_nodes(config: VoteConfig) -> list[str]:
    """Return the nodes whose failure alone leaves the others without quorum."""
    total = sum(config.votes.values()) + config.device_votes
    wins_ties = min(config.nodeids, key=config.nodeids.__getitem__, default=None)

    def is_needed(node: str) -> bool:
        if 2 * config.votes[node] == total:
            return not (config.two_node or (config.tie_breaker and node != wins_ties))
        return 2 * config.votes[node] > total

    return sorted(filter(is_needed, config.votes))


def read_vote_config(host: Host) -> VoteConfig | None:
    """Return the votes in the file that Corosync reads, or None without a cluster. Raises CfsError."""
    try:
        config = _parse_vote_config(host.settings.corosync_conf.read_bytes())
    except FileNotFoundError:
        if not host.cfs.exists("corosync.conf"):
            return None
    except (OSError, ConfError):
        pass
    else:
        if config.votes:
            return config
    # Corosync keeps running when its file is damaged, and that alone must not cost the node its guests.
    nodes = host.cfs.members().nodes
    if not nodes:
        raise CfsError(f"unable to read the nodes from '{host.settings.corosync_conf}'")
    return VoteConfig(
        nodeids={name: member.nodeid for name, member in nodes.items()}, votes=dict.fromkeys(nodes, 1)
    )


@lru_cache(maxsize=2)
def _parse_vote_config(raw: bytes) -> VoteConfig:
    conf = parse(raw)
    nodeids = {name: text_of(node, "nodeid") or "" for name, node in conf.nodes.items()}
    wait_for_all = text_of(conf.quorum, "wait_for_all")
    return VoteConfig(
        nodeids={name: int(nodeid) for name, nodeid in nodeids.items() if nodeid.isdecimal()},
        votes={name: node_votes(node) for name, node in conf.nodes.items()},
        device_votes=device_votes(conf),
        tie_breaker=text_of(conf.quorum, "auto_tie_breaker") == "1",
        two_node=is_two_node(conf),
        waits_for_all=wait_for_all == "1" or (wait_for_all is None and is_two_node(conf)),
    )


def _partition_of_pmxcfs(host: Host) -> Partition:
    """Return the members that pmxcfs sees, which are a subset of Corosync's while it has quorum."""
    try:
        members = host.cfs.members()
    except CfsError:
        return Partition(frozenset(), quorate=False)
    online = frozenset(member.nodeid for member in members.nodes.values() if member.online)
    return Partition(online if members.quorate else frozenset(), members.quorate)


def _query_votes(nodeid: int) -> Info | None:
    try:
        with Votequorum() as votequorum:
            return votequorum.info(nodeid)
    except (CsError, MissingLibraryError):
        return None
