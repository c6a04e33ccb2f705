"""Nodes that change their corosync.conf, in a world of seconds: links, Corosync as far as it matters, faults.

The machines are the daemon's own. Corosync takes no other address for a link that it uses, ends when it meets
a higher version, and reads a file only when all are told to reload.
"""

from __future__ import annotations

import random
from dataclasses import dataclass, field
from typing import ClassVar

from quorate.cfs.conf_report import Report
from quorate.cluster.newer_conf import MemberConf, choose
from quorate.corosync.conf import config_version, node_links, parse
from quorate.corosync.conf_changes import mark_of, node_votes
from quorate.pmxcfs.daemon import corosync_conf_state as change
from quorate.pmxcfs.daemon.corosync_conf_machine import Machine, Phase
from quorate.pmxcfs.daemon.corosync_conf_state import PeerState, Saved, Seen
from quorate.pmxcfs.daemon.corosync_conf_writer import IDLE_SECONDS

CATCH_UP_SECONDS = 20
RESTART_SECONDS = 5
"""systemd starts a Corosync again that ended by itself."""
KEY = "the cluster's"


def conf(
    version: int, nodes: dict[str, dict[int, str]], *, votes: dict[str, int] | None = None, more: str = ""
) -> bytes:
    entries = "".join(
        f"  node {{\n    name: {name}\n    nodeid: {name[1:]}\n"
        f"    quorum_votes: {(votes or {}).get(name, 1)}\n"
        + "".join(f"    ring{number}_addr: {address}\n" for number, address in links.items())
        + "  }\n"
        for name, links in nodes.items()
    )
    return (
        f"nodelist {{\n{entries}}}\nquorum {{\n  provider: corosync_votequorum\n}}\n"
        f"totem {{\n  cluster_name: test\n  config_version: {version}\n{more}}}\n"
    ).encode()


class Parsed:
    """What Corosync needs of a text; kept, since it is asked for every second."""

    known: ClassVar[dict[bytes, Parsed]] = {}

    def __init__(self, text: bytes) -> None:
        read = parse(text)
        self.links = {name: node_links(node) for name, node in read.nodes.items()}
        self.votes = {name: node_votes(node) for name, node in read.nodes.items()}
        self.version = read.config_version or 0
        self.transport = read.totem.get("transport")

    @classmethod
    def of(cls, text: bytes) -> Parsed:
        if text not in cls.known:
            cls.known[text] = cls(text)
        return cls.known[text]


@dataclass(eq=False)
class Node:
    name: str
    addresses: set[str]
    host: bytes
    tree: tuple[int, bytes]
    saved: Saved = field(default_factory=Saved)
    running: bytes | None = None
    is_stopped: bool = False
    is_original: bool = False
    """It writes and loads what the cluster has, and tells nothing."""
    refuses: bytes = b""
    """Its Corosync does not work with texts that contain this."""
    machine: Machine | None = None
    leads: bool = False
    reload_failed: bool = False
    watchdog: bool = False
    peers: dict[str, PeerState] | None = None
    told: Report | None = None
    stepped: tuple[int, bytes] | None = None
    """The cluster's file that the machine has seen."""
    reports: dict[str, Report] = field(default_factory=dict)
    group: frozenset[str] = frozenset()
    log: list[str] = field(default_factory=list)


class World:
    def __init__(self, text: bytes, seed: int) -> None:
        self.random = random.Random(seed)
        self.now = 0
        self.cut: set[tuple[frozenset[str], int]] = set()
        """Pairs of nodes and the link that does not work between them; link 9 is that of ssh."""
        self.nodes = {
            name: Node(name, set(links.values()), text, (1, text))
            for name, links in Parsed.of(text).links.items()
        }
        self.had_quorum: set[tuple[object, ...]] = set()
        self.short_timers = False
        self.together: dict[bytes, frozenset[str]] = {}
        """Who had quorum when a text of the cluster's file came."""
        self.without_quorum = 0
        """Seconds in which a node had none."""
        self.in_flight: list[tuple[int, str, str, Report]] = []
        for node in self.nodes.values():
            self.boot(node)

    # What people and faults do

    def boot(self, node: Node) -> None:
        self.restart_daemon(node)
        self.fetch(node)
        self.step(node)  # the daemon brings the file before Corosync starts
        self.start_corosync(node)

    def add(self, name: str, own: set[str], text: bytes) -> None:
        """A node that joins has the members' file, and a database that is older than theirs."""
        self.nodes[name] = Node(name, own, text, (0, text))
        self.boot(self.nodes[name])

    def restart_daemon(self, node: Node) -> None:
        node.machine = Machine(node.name, node.saved)
        node.leads, node.reports = True, {}
        for each in self.nodes.values():
            each.told = None  # who comes anew is told everything

    def crash(self, node: Node) -> None:
        node.machine = node.running = None
        node.group = frozenset()

    def start_corosync(self, node: Node) -> None:
        node.running = node.host
        node.group = frozenset()

    def edit(self, node: Node, text: bytes) -> bool:
        """A person, or the machine itself, writes the cluster's file."""
        if node.machine is None or not self.is_quorate(node):
            return False
        seq = node.tree[0] + 1
        for name in node.group:
            if self.nodes[name].machine is not None:
                self.nodes[name].tree = (seq, text)
                self.nodes[name].leads = name == node.name
        return True

    # Corosync

    def can_talk(self, a: Node, b: Node) -> bool:
        if a.running is None or b.running is None:
            return False
        one, two = Parsed.of(a.running), Parsed.of(b.running)
        if one.transport != two.transport or not {a.name, b.name} <= one.links.keys() & two.links.keys():
            return False
        for link in one.links[a.name].keys() & two.links[b.name].keys():
            ends = {a: one.links[a.name][link], b: one.links[b.name].get(link)}
            same = ends == {a: two.links[a.name].get(link), b: two.links[b.name][link]}
            works = ends[a] in a.addresses and ends[b] in b.addresses
            if same and works and (frozenset({a.name, b.name}), link) not in self.cut:
                return True
        return False

    def form_groups(self) -> None:
        running = [node for node in self.nodes.values() if node.running is not None]
        left = list(running)
        while left:
            group = [left[0]]
            for node in left[1:]:
                if all(self.can_talk(node, other) for other in group):
                    group.append(node)
            names = frozenset(node.name for node in group)
            highest = max(Parsed.of(node.running or b"").version for node in group)
            for node in group:
                left.remove(node)
                is_old = Parsed.of(node.running or b"").version < highest
                if is_old and not names <= node.group:
                    node.running = None  # "Received config version ... Exiting"
                    node.group = frozenset()
                    continue
                if not names <= node.group:
                    node.told = None  # all keys are told again
                node.group = names
        for node in running:
            if node.running is not None:
                node.group = frozenset(name for name in node.group if self.nodes[name].running is not None)
                if self.is_quorate(node):
                    self.had_quorum.add(settings(node.running))
        for node in running:
            newest = max(
                (self.nodes[name].tree for name in node.group if self.nodes[name].machine), default=node.tree
            )
            if node.machine is not None and newest[0] > node.tree[0]:
                node.tree = newest

    def is_quorate(self, node: Node) -> bool:
        if node.running is None:
            return False
        votes = Parsed.of(node.running).votes
        return sum(votes.get(name, 0) for name in node.group) > sum(votes.values()) // 2

    def reload(self, node: Node) -> None:
        for name in node.group:
            each = self.nodes[name]
            if each.running is None:
                continue
            old, new = Parsed.of(each.running), Parsed.of(each.host)
            changed = any(
                address != new.links[other].get(link, address)
                for other, links in old.links.items()
                if other in new.links
                for link, address in links.items()
            )
            refused = changed or old.transport != new.transport
            if each is node:
                node.reload_failed = refused
            if not refused:
                each.running = each.host

    def fetch(self, node: Node) -> bool:
        """Before Corosync starts, or without quorum: the others' newer file, over ssh."""
        answers = [
            MemberConf(KEY, self.is_quorate(other), other.host)
            for other in self.nodes.values()
            if other is not node and other.machine and (frozenset({node.name, other.name}), 9) not in self.cut
        ]
        found = choose(node.host, KEY, answers).text
        if found is None:
            return False
        node.host = found
        return True

    # The daemon

    def seen(self, node: Node) -> Seen:
        reload_failed = node.reload_failed
        return Seen(
            now=float(self.now),
            cluster=node.tree[1],
            host=node.host,
            running=None if node.running is None else Parsed.of(node.running).version,
            reload_failed=reload_failed,
            quorate=self.is_quorate(node),
            online=frozenset(name for name in node.group if self.nodes[name].machine is not None)
            | {node.name},
            reports=dict(node.reports),
            refusal="'x' does not resolve" if node.refuses and node.refuses in node.tree[1] else None,
            leads=node.leads,
            watchdog=node.watchdog,
            short_timers=self.short_timers,
            peers=node.peers,
        )

    def query_peers(self, node: Node) -> dict[str, PeerState]:
        return {
            name: PeerState(Parsed.of(other.running).version, self.is_quorate(other))
            for name, other in self.nodes.items()
            if other.running and name not in node.group and (frozenset({node.name, name}), 9) not in self.cut
        }

    def step(self, node: Node) -> None:
        assert node.machine is not None
        if node.is_original:
            if config_version(node.tree[1]) > config_version(node.host):
                node.host = node.tree[1]
            return
        seen, node.peers = self.seen(node), None
        for action in node.machine.step(seen):
            if isinstance(action, change.WriteHost):
                node.host = action.text
            elif isinstance(action, change.Save):
                node.saved = action.saved
            elif isinstance(action, change.Reload):
                if node.running is not None:
                    self.reload(node)
            elif isinstance(action, change.Restart):
                if node.running is not None or not node.is_stopped:
                    self.fetch(node)
                    self.start_corosync(node)
            elif isinstance(action, change.QueryPeers):
                node.peers = self.query_peers(node)
            elif isinstance(action, change.Publish):
                if mark_of(node.tree[1]) == action.instead:
                    self.edit(node, action.text)
            else:
                node.log.append(f"{self.now:5} {node.name} {action.text}")
        report = node.machine.report(self.seen(node), node.host)
        if report != node.told:
            node.told = report
            for name in sorted(node.group - {node.name}):
                # Corosync keeps the order of a node's messages
                due = self.now + self.random.choice((0, 0, 0, 1, 3))
                due = max([due, *(each[0] for each in self.in_flight if each[1:3] == (node.name, name))])
                self.in_flight.append((due, node.name, name, report))

    def second(self) -> None:
        self.now += 1
        self.form_groups()
        for node in self.nodes.values():
            if node.machine is not None and self.is_quorate(node):
                self.together.setdefault(node.tree[1], node.group)
        waiting = []
        for due, sender, receiver, report in self.in_flight:
            if receiver not in self.nodes[sender].group or self.nodes[receiver].machine is None:
                continue  # lost with the partition
            if due > self.now:
                waiting.append((due, sender, receiver, report))
            else:
                self.nodes[receiver].reports[sender] = report
        self.in_flight = waiting
        self.without_quorum += any(node.machine and not self.is_quorate(node) for node in self.nodes.values())
        names = list(self.nodes)
        self.random.shuffle(names)
        for name in names:
            node = self.nodes[name]
            if node.machine is not None:
                is_new = node.tree != node.stepped or node.told is None
                if node.machine.busy or is_new or self.now % IDLE_SECONDS == int(name[1:]):
                    node.stepped = node.tree
                    self.step(node)
                if node.running is None and self.now % RESTART_SECONDS == 0:
                    self.fetch(node)
                    self.start_corosync(node)
                if (
                    self.now % CATCH_UP_SECONDS == int(name[1:])
                    and not self.is_quorate(node)
                    and self.fetch(node)
                ):
                    self.start_corosync(node)

    def run(self, seconds: int) -> None:
        for _ in range(seconds):
            self.second()

    def settle(self, seconds: int = 2000) -> None:
        """Mend all that is broken, and go on until nothing is left to do."""
        self.cut.clear()
        for node in self.nodes.values():
            if node.machine is None:
                self.boot(node)
            elif node.running is None:
                self.fetch(node)
                self.start_corosync(node)
        calm = 0
        for _ in range(seconds):
            self.second()
            calm = calm + 1 if self.is_settled() else 0
            if calm == 60:
                return

    def story(self) -> str:
        """What the nodes logged, and how each ended."""
        lines = sorted(line for node in self.nodes.values() for line in node.log)
        for node in self.nodes.values():
            phase = node.machine.phase if node.machine else "off"
            running = node.running and mark_of(node.running)
            host, cluster = mark_of(node.host), mark_of(node.tree[1])
            lines.append(
                f"{node.name}: {phase}, runs {running}, host {host}, cluster {cluster}, {sorted(node.group)}"
            )
        return "\n".join(lines)

    def within_reach(self) -> list[Node]:
        """All but those that a change sent elsewhere while they were away: there a person has to help, and
        nobody else could know that the address was wrong."""
        text = max(node.tree for node in self.nodes.values())[1]
        links = Parsed.of(text).links
        return [
            node
            for node in self.nodes.values()
            if node.name in self.together.get(text, ()) or node.addresses & {*links[node.name].values()}
        ]

    def is_settled(self) -> bool:
        return all(
            node.machine is not None
            and node.machine.phase in (Phase.SETTLED, Phase.REFUSED)
            and node.running is not None
            and self.is_quorate(node)
            for node in self.within_reach()
        )


def settings(text: bytes) -> tuple[object, ...]:
    """A text without its version."""
    read = Parsed.of(text)
    links = tuple((name, tuple(links.items())) for name, links in read.links.items())
    return links, tuple(read.votes.items()), read.transport
