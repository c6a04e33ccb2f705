"""Affinity rules: conversion of groups, consistency checks, and the constraints derived from the rules."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import field, replace
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.config.availability.ha_model import Group, HaConfig, NodeRule, ResourceRule, Rule

FALLBACK_PRIORITY: Final = -1
"""The priority of the nodes that a non-strict rule does not list."""

_NEGATIVE_PRIORITIES: Final = "a negative node affinity rule cannot have node priorities"
_NO_NODE_LEFT: Final = "a negative node affinity rule cannot list all nodes of the cluster"
_TOO_FEW_RESOURCES: Final = "rule is ineffective as there are less than two resources"
_TOO_MANY_RESOURCES: Final = "rule defines more resources than available nodes"
_SHARED: Final = "rule shares two or more resources with a {} resource affinity rule"
_PRIORITIES: Final = "resources are in node affinity rules with multiple priorities"
_PRIORITIES_IN_NODE_RULE: Final = (
    "resources are in a resource affinity rule and cannot be in a node affinity rule with multiple priorities"
)
_SEVERAL_NODE_RULES: Final = "resources are in multiple node affinity rules"
_SEVERAL_IN_NODE_RULE: Final = (
    "at least one resource is in a positive resource affinity rule and there are other resources in at least "
    "one other node affinity rule already"
)
_TOO_FEW_NODES: Final = "two or more resources are restricted to less nodes than available to the resources"
_TOO_FEW_NODES_IN_NODE_RULE: Final = (
    "at least one resource is in a negative resource affinity rule and this rule would restrict these to "
    "less nodes than available to the resources"
)


@dataclass(frozen=True, slots=True)
class RuleProblem:
    """A failed check. The API lists ``text`` under ``property`` in the rule's errors."""

    rule: str
    property: str
    text: str

    def __str__(self) -> str:
        return f"Drop rule '{self.rule}', because {self.text}."


@dataclass(frozen=True, slots=True, kw_only=True)
class Constraints:
    """What the valid rules demand of each resource, including what follows from their combination."""

    node_rules: Mapping[str, NodeRule] = field(default_factory=dict)
    together: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    """The sorted set of resources with positive affinity that a resource belongs to, including itself."""
    apart: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    problems: tuple[RuleProblem, ...] = ()

    def partners(self, sid: str) -> tuple[str, ...]:
        """Return the resources that must be on the same node as this one."""
        return tuple(other for other in self.together.get(sid, ()) if other != sid)

    def opponents(self, sid: str) -> tuple[str, ...]:
        """Return the resources that must not be on the same node as this one."""
        return self.apart.get(sid, ())

    def permits(self, sid: str, node: str) -> bool:
        """Return False if a strict node affinity rule keeps the resource off the node."""
        rule = self.node_rules.get(sid)
        return rule is None or not rule.strict or node in rule.nodes


def group_rules(config: HaConfig) -> tuple[NodeRule, ...]:
    """Return the node affinity rules that replace the groups in use."""
    members: defaultdict[str | None, list[str]] = defaultdict(list)
    for sid, resource in config.resources.items():
        members[resource.group].append(sid)
    return tuple(
        NodeRule(
            name=f"ha-group-{group.name}",
            resources=tuple(sorted(members[group.name])),
            nodes=group.nodes,
            strict=group.restricted,
            comment=group.comment or f"Generated from HA group '{group.name}'.",
        )
        for group in config.groups
        if group.name in members
    )


def apply_groups(config: HaConfig) -> HaConfig:
    """Return the configuration as it will be once the groups are converted to rules."""
    if not config.groups:
        return config
    failback = {group.name: not group.nofailback for group in config.groups}
    resources = {
        sid: resource
        if resource.group is None
        else replace(resource, group=None, failback=failback.get(resource.group, resource.failback))
        for sid, resource in config.resources.items()
    }
    generated = group_rules(config)
    # An interrupted conversion leaves both a group and its rule.
    names = {rule.name for rule in generated}
    kept = tuple(rule for rule in config.rules if rule.name not in names)
    return replace(config, resources=resources, rules=kept + generated, groups=())


def as_positive(rule: NodeRule, nodes: Iterable[str]) -> NodeRule:
    """Return the positive rule that has the same effect in a cluster of these nodes."""
    if not rule.negative:
        return rule
    return replace(rule, nodes={node: 0 for node in sorted(nodes) if node not in rule.nodes}, negative=False)


def check_rules(
    rules: Iterable[Rule], nodes: Collection[str], *, merge_sets: bool = True
) -> list[RuleProblem]:
    """Check the enabled rules against each other. A rule with a problem must not be applied."""
    rules = tuple(rules)
    index = _RuleIndex(rules, nodes, merge_sets)
    failures = (
        *_check_single_node_rule(index),
        *_check_sizes(index, len(nodes)),
        *_check_contradictions(index),
        *_check_priorities(index),
        *_check_positive_node_rules(index),
        *_check_negative_node_rules(index),
    )
    problems = [RuleProblem(rule.name, "nodes", text) for rule, text in _check_avoided_nodes(rules, nodes)]
    return problems + list(
        dict.fromkeys(RuleProblem(rule.name, "resources", text) for rule, text in failures)
    )


def check_node_names(entries: Iterable[Rule | Group], nodes: Collection[str]) -> list[str]:
    """Return a warning for each enabled rule or group that names an unknown node. It is still applied."""
    warnings = []
    for entry in entries:
        if isinstance(entry, ResourceRule) or (isinstance(entry, NodeRule) and entry.disable):
            continue
        if unknown := ", ".join(node for node in entry.nodes if node not in nodes):
            kind = "group" if isinstance(entry, Group) else "rule"
            warnings.append(f"{kind} '{entry.name}' names nodes that are not in the cluster: {unknown}")
    return warnings


def compile_rules(
    rules: Sequence[Rule], nodes: Collection[str], *, separate_sets: bool = True, merge_sets: bool = True
) -> Constraints:
    """Drop the rules that fail a check, and derive each resource's constraints from the rest.

    Without ``separate_sets`` (D4), the partners of two opponents may share a node. Without ``merge_sets``
    (D12), a positive rule joins only the first set that it overlaps. Both are the original's behaviour.
    """
    problems = check_rules(rules, nodes, merge_sets=merge_sets)
    dropped = {problem.rule for problem in problems}
    index = _RuleIndex((rule for rule in rules if rule.name not in dropped), nodes, merge_sets)

    node_rules = {sid: found[0] for sid, found in index.node_rules_by_sid.items()}
    together: dict[str, tuple[str, ...]] = {}
    for positive in index.positive_sets:
        members = tuple(sorted(positive.resources))
        for sid in members:
            together[sid] = tuple(sorted({*together[sid], *members})) if sid in together else members
        for rule in index.node_rules_of(members):
            node_rules.update(dict.fromkeys(members, rule))

    apart: defaultdict[str, set[str]] = defaultdict(set)
    for negative in index.negative:
        for sid in negative.resources:
            others = {other for other in negative.resources if other != sid}
            their_sets = {member for other in others for member in together.get(other, (other,))}
            for member in together.get(sid, (sid,)):
                apart[member] |= their_sets if separate_sets or member == sid else others
    return Constraints(
        node_rules=node_rules,
        together=together,
        apart={sid: tuple(sorted(others - {sid})) for sid, others in apart.items()},
        problems=tuple(problems),
    )


@dataclass(eq=False, slots=True)
class _PositiveSet:
    """Positive rules that are connected by shared resources."""

    rules: list[ResourceRule]
    resources: set[str]


class _RuleIndex:
    """The enabled rules by kind and by resource."""

    def __init__(self, rules: Iterable[Rule], nodes: Collection[str], merge_sets: bool) -> None:
        self.resource_rules: list[ResourceRule] = []
        self.node_rules_by_sid: dict[str, list[NodeRule]] = {}
        for rule in rules:
            if rule.disable:
                continue
            if isinstance(rule, ResourceRule):
                self.resource_rules.append(rule)
            else:
                resolved = as_positive(rule, nodes)
                for sid in dict.fromkeys(rule.resources):
                    self.node_rules_by_sid.setdefault(sid, []).append(resolved)
        self.negative = [rule for rule in self.resource_rules if rule.affinity == "negative"]
        positive = [rule for rule in self.resource_rules if rule.affinity == "positive" and rule.resources]
        self.positive_sets = _connect(positive, merge_sets)

    def node_rules_of(self, sids: Iterable[str]) -> list[NodeRule]:
        rules = {rule.name: rule for sid in sids for rule in self.node_rules_by_sid.get(sid, ())}
        return [rules[name] for name in sorted(rules)]


def _connect(rules: Iterable[ResourceRule], merge_sets: bool) -> list[_PositiveSet]:
    sets: dict[int, _PositiveSet] = {}
    set_by_sid: dict[str, int] = {}
    for number, rule in enumerate(sorted(rules, key=lambda rule: (min(rule.resources), rule.name))):
        first, *others = sorted({set_by_sid[sid] for sid in rule.resources if sid in set_by_sid}) or [number]
        joined = sets.setdefault(first, _PositiveSet([], set()))
        added = set(rule.resources)
        for other in others if merge_sets else ():
            merged = sets.pop(other)
            joined.rules += merged.rules
            added |= merged.resources
        joined.rules.append(rule)
        joined.resources |= added
        set_by_sid.update(dict.fromkeys(added, first))
    return list(sets.values())


_Failures = Iterator[tuple[Rule, str]]


def _check_avoided_nodes(rules: Iterable[Rule], nodes: Collection[str]) -> _Failures:
    for rule in rules:
        if isinstance(rule, NodeRule) and rule.negative and not rule.disable:
            if any(rule.nodes.values()):
                yield rule, _NEGATIVE_PRIORITIES
            if all(node in rule.nodes for node in nodes):
                yield rule, _NO_NODE_LEFT


def _check_single_node_rule(index: _RuleIndex) -> _Failures:
    for sid, rules in index.node_rules_by_sid.items():
        if len(rules) > 1:
            for rule in rules:
                yield rule, f"resource '{sid}' is already used in another node affinity rule"


def _check_sizes(index: _RuleIndex, node_count: int) -> _Failures:
    for rule in index.resource_rules:
        size = len(set(rule.resources))
        if size <= 1:
            yield rule, _TOO_FEW_RESOURCES
        if rule.affinity == "negative" and size > node_count:
            yield rule, _TOO_MANY_RESOURCES


def _check_contradictions(index: _RuleIndex) -> _Failures:
    sets_by_sid: defaultdict[str, list[_PositiveSet]] = defaultdict(list)
    for positive in index.positive_sets:
        for sid in positive.resources:
            sets_by_sid[sid].append(positive)
    for negative in index.negative:
        shared = Counter(positive for sid in sorted(set(negative.resources)) for positive in sets_by_sid[sid])
        for positive, count in shared.items():
            if count > 1:
                yield negative, _SHARED.format("positive")
                yield from ((rule, _SHARED.format("negative")) for rule in positive.rules)


def _check_priorities(index: _RuleIndex) -> _Failures:
    for rule in index.resource_rules:
        for node_rule in index.node_rules_of(rule.resources):
            if len(set(node_rule.nodes.values())) > 1:
                yield rule, _PRIORITIES
                yield node_rule, _PRIORITIES_IN_NODE_RULE


def _check_positive_node_rules(index: _RuleIndex) -> _Failures:
    for positive in index.positive_sets:
        node_rules = index.node_rules_of(positive.resources)
        if len(node_rules) > 1:
            yield from ((rule, _SEVERAL_NODE_RULES) for rule in positive.rules)
            yield from ((rule, _SEVERAL_IN_NODE_RULE) for rule in node_rules)


def _check_negative_node_rules(index: _RuleIndex) -> _Failures:
    for negative in index.negative:
        restricted = {sid for sid in negative.resources if sid in index.node_rules_by_sid}
        node_rules = index.node_rules_of(restricted)
        if len({node for rule in node_rules for node in rule.nodes}) < len(restricted):
            yield negative, _TOO_FEW_NODES
            yield from ((rule, _TOO_FEW_NODES_IN_NODE_RULE) for rule in node_rules)
