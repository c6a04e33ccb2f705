"""Select the node for a service from its rules and the load, and explain why the others were left out."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import field
from types import MappingProxyType
from typing import Final, Literal

from quorate.base.dataclass import dataclass
from quorate.config.availability.ha_model import NodeRule
from quorate.config.availability.ha_state import Service
from quorate.ha.engine.placement.rules import FALLBACK_PRIORITY, Constraints
from quorate.ha.engine.placement.schedulers import Usage

Preference = Literal["stay", "next", "best"]
"""Nothing happened; the start failed on the current node; or the guest is recovered or about to start."""

Cause = Literal["rule", "unavailable", "blocker", "failed", "memory", "unchecked"]

MAX_NAMES: Final = 4
"""Nodes, and distinct causes, that a reason lists. ``manager_status`` holds a reason per service."""

NO_ROOM: Final = "not enough free memory"
OVERCOMMIT_ADVICE: Final = "free some memory, or set 'overcommit=1' in the datacenter option 'ha'"

_NONE: Final[Mapping[str, str]] = MappingProxyType({})


@dataclass(frozen=True, slots=True)
class Exclusion:
    """Why a node was left out."""

    cause: Cause
    text: str


@dataclass(frozen=True, slots=True)
class Selection:
    """The selected node, or None if no node fits."""

    node: str | None
    reason: str
    excluded: Mapping[str, Exclusion] = field(default_factory=dict)
    """The online nodes that were not eligible. Empty if the service simply stays where it is."""
    memory_shortfall: int = 0
    """The bytes by which the guest overcommits the node. Only computed with ``prefer_room``."""

    @property
    def exclusions(self) -> str:
        """Why other nodes were left out, if any."""
        return _explain(self.excluded) if self.excluded else ""


class Selector:
    """Selects nodes during one round.

    Nodes in ``unavailable`` keep their guests but take no new ones. With ``prefer_room``, nodes with enough
    free memory come first among those that the rules rank equally.
    """

    def __init__(
        self,
        constraints: Constraints,
        usage: Usage,
        *,
        unavailable: Mapping[str, str] = _NONE,
        prefer_room: bool = False,
    ) -> None:
        self.constraints = constraints
        self.usage = usage
        self._unavailable = unavailable
        self._prefer_room = prefer_room
        self._available = [node for node in usage.nodes if node not in unavailable]
        self._stay = {node: Selection(node, "it is already there") for node in usage.nodes}
        self._preferred_by_rule: dict[str, list[str]] = {}

    def select(
        self,
        sid: str,
        preference: Preference,
        *,
        failback: bool = True,
        blockers: Mapping[str, str] = _NONE,
        unchecked: Mapping[str, str] = _NONE,
    ) -> Selection:
        """Select a node for a service. ``blockers`` are the nodes on which its guest cannot run.

        ``unchecked``: those for which that is unknown. They come last among otherwise equal nodes.
        """
        service = self.usage.services[sid]
        if preference == "stay" and self._stays(sid, service, failback):
            return self._stay[service.node]

        excluded: dict[str, Exclusion] = {}
        self._exclude_unusable(excluded, sid, blockers, service.node if preference == "stay" else None)
        rule = self.constraints.node_rules.get(sid)
        if rule is not None:
            self._exclude_lower_priorities(excluded, rule)
        if preference == "next":
            self._exclude(excluded, service.failed_nodes, "failed", "the start failed there")
        for opponent in self.constraints.opponents(sid):
            self._exclude(excluded, self.usage.nodes_of(opponent), "rule", f"must be apart from {opponent}")

        candidates = self._remaining(excluded)
        if not candidates:
            return Selection(None, _explain(excluded), excluded)
        node, reason = self._choose(sid, service, preference, candidates, excluded, unchecked)
        shortfall = self._shortfall((sid,), node) if self._prefer_room else 0
        return Selection(node, reason, excluded, shortfall)

    def targets(self, sid: str) -> list[str]:
        """Return the nodes to which balancing may move a service, which can include its own."""
        occupied = {node for other in self.constraints.opponents(sid) for node in self.usage.nodes_of(other)}
        preferred = self._preferred(self.constraints.node_rules.get(sid))
        return [node for node in preferred if node not in occupied] if occupied else preferred

    def full_nodes(self, sid: str, *, by_use: bool) -> dict[str, str]:
        """Return the other nodes that lack the memory for a guest's size, or for what it uses now."""
        usage = self.usage
        others = (node for node in usage.nodes if node != usage.services[sid].node)
        if not by_use:
            return {node: NO_ROOM for node in others if self._shortfall((sid,), node)}
        used = usage.load.guests[sid].memory if sid in usage.load.guests else 0
        unused = {node: usage.unused_memory(node) for node in others}
        return {node: NO_ROOM for node, free in unused.items() if free is not None and free < used}

    def _stays(self, sid: str, service: Service, failback: bool) -> bool:
        """Recognize the common case, a service that is where it belongs, without visiting all nodes."""
        node, constraints = service.node, self.constraints
        if node not in self._stay or not constraints.permits(sid, node):
            return False
        opposed = any(node in self.usage.nodes_of(other) for other in constraints.opponents(sid))
        partners = self._partner_nodes(sid) if sid in constraints.together else ()
        if not failback and (node in partners or not opposed):
            return True
        if opposed or service.maintenance_node is not None or any(other != node for other in partners):
            return False
        rule = constraints.node_rules.get(sid)
        if rule is None or not (preferred := self._preferred(rule)):
            return True
        return _priority(rule, node) >= _priority(rule, preferred[0])

    def _preferred(self, rule: NodeRule | None) -> list[str]:
        """Return the available nodes of the highest priority."""
        if rule is None:
            return self._available
        if rule.name not in self._preferred_by_rule:
            allowed = [node for node in self._available if not rule.strict or node in rule.nodes]
            self._preferred_by_rule[rule.name] = _highest_priority(rule, allowed)
        return self._preferred_by_rule[rule.name]

    def _partner_nodes(self, sid: str) -> Counter[str]:
        """Count the service's partners on each node. A moving partner counts at its target."""
        nodes_of = self.usage.nodes_of
        return Counter(nodes[-1] for other in self.constraints.partners(sid) if (nodes := nodes_of(other)))

    def _remaining(self, excluded: Mapping[str, Exclusion]) -> list[str]:
        return [node for node in self.usage.nodes if node not in excluded]

    def _exclude(self, excluded: dict[str, Exclusion], nodes: Iterable[str], cause: Cause, text: str) -> None:
        exclusion = Exclusion(cause, text)
        for node in nodes:
            if node in self.usage.online:
                excluded.setdefault(node, exclusion)

    def _exclude_unusable(
        self, excluded: dict[str, Exclusion], sid: str, blockers: Mapping[str, str], keep: str | None
    ) -> None:
        """Runs before priorities are compared, so that an unusable node does not hide the next best one."""
        rule = self.constraints.node_rules.get(sid)
        if rule is not None and rule.strict:
            outside = (node for node in self.usage.nodes if node not in rule.nodes)
            self._exclude(excluded, outside, "rule", f"not allowed by strict rule '{rule.name}'")
        for node, text in blockers.items():
            if node != keep:
                self._exclude(excluded, (node,), "blocker", text)
        for node, text in self._unavailable.items():
            if node != keep:
                self._exclude(excluded, (node,), "unavailable", text)

    def _exclude_lower_priorities(self, excluded: dict[str, Exclusion], rule: NodeRule) -> None:
        allowed = self._remaining(excluded)
        lower = set(allowed).difference(_highest_priority(rule, allowed))
        self._exclude(excluded, sorted(lower), "rule", f"lower priority in rule '{rule.name}'")

    def _choose(
        self,
        sid: str,
        service: Service,
        preference: Preference,
        candidates: list[str],
        excluded: dict[str, Exclusion],
        unchecked: Mapping[str, str],
    ) -> tuple[str, str]:
        partners = self._partner_nodes(sid)
        node = min(candidates, key=lambda node: (-partners[node], node)) if partners else None
        if node is not None and partners[node]:
            partner = next(
                p for p in self.constraints.partners(sid) if self.usage.nodes_of(p)[-1:] == (node,)
            )
            text = f"must be together with {partner}"
            self._exclude(excluded, (other for other in candidates if other != node), "rule", text)
            return node, f"it {text}"
        if service.maintenance_node is not None and service.maintenance_node in candidates:
            return service.maintenance_node, "it ran there before the maintenance"
        if preference == "stay" and service.node in candidates:
            return service.node, "it is already there"

        if self._prefer_room:
            # Its partners will follow it.
            sids = self.constraints.together.get(sid, (sid,))
            full = [node for node in candidates if self._shortfall(sids, node)]
            if len(full) < len(candidates):
                self._exclude(excluded, full, "memory", NO_ROOM)
                candidates = self._remaining(excluded)
        if checked := [node for node in candidates if node not in unchecked]:
            for node in filter(unchecked.__contains__, candidates):
                self._exclude(excluded, (node,), "unchecked", f"not checked: {unchecked[node]}")
            candidates = checked
        ranked = self.usage.rank(sid, candidates) if len(candidates) > 1 else candidates
        if preference == "next" and service.node in ranked:
            return ranked[(ranked.index(service.node) + 1) % len(ranked)], "it is the next node to try"
        rule = self.constraints.node_rules.get(sid)
        if rule is not None and ranked[0] in rule.nodes:
            return ranked[0], f"rule '{rule.name}' prefers it"
        return ranked[0], "it has the lowest load" if len(ranked) > 1 else "it is the only eligible node"

    def _shortfall(self, sids: Iterable[str], node: str) -> int:
        """Return the bytes that a node lacks for the guests that are not there yet; 0 if unknown."""
        free, guests = self.usage.free_memory(node), self.usage.load.guests
        if free is None:
            return 0
        needed = sum(
            guests[other].max_memory
            for other in sids
            if other in guests and node not in self.usage.nodes_of(other)
        )
        return max(0, needed - free)


def _priority(rule: NodeRule, node: str) -> int:
    return rule.nodes.get(node, FALLBACK_PRIORITY)


def _highest_priority(rule: NodeRule, nodes: list[str]) -> list[str]:
    highest = max((_priority(rule, node) for node in nodes), default=None)
    return [node for node in nodes if _priority(rule, node) == highest]


def _explain(excluded: Mapping[str, Exclusion]) -> str:
    """Summarize why no node is left, as in ``n1, n2: must be apart from vm:101; n3: ...``."""
    nodes_by_text: dict[str, list[str]] = {}
    for node in sorted(excluded):
        nodes_by_text.setdefault(excluded[node].text, []).append(node)
    parts = [f"{_abridge(nodes, ', ')}: {text}" for text, nodes in nodes_by_text.items()]
    return _abridge(parts, "; ") or "no node is online"


def _abridge(items: list[str], separator: str) -> str:
    more = f" and {len(items) - MAX_NAMES} more" if len(items) > MAX_NAMES else ""
    return separator.join(items[:MAX_NAMES]) + more
