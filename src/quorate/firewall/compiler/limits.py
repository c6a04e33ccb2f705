"""Limits the number of kernel rules that a file may compile to, without compiling it. Pure."""

from __future__ import annotations

from typing import Final

from quorate.config.fw.model import FirewallFile, Level, Problem, Rule, RuleList
from quorate.firewall.compiler.builder import MAX_INLINE, Builder
from quorate.firewall.compiler.ruleset import HOST

MAX_HOST_RULES: Final = 100_000
"""For a host's file, and for the cluster's with its groups."""

_MOST_PER_SERVICE: Final = 2 * 2 * MAX_INLINE**4
"""Both IP versions, with logging."""


def first_excess(file: FirewallFile, limit: int) -> Rule | None:
    """Return the rule with which the file passes the limit."""
    rules = [rule for each in _lists(file) for rule in each.lines if rule.blocks or _is_active(rule)]
    if sum(len(rule.services) for rule in rules) * _MOST_PER_SERVICE <= limit:
        return None
    builder, total = Builder(HOST, FirewallFile(Level.CLUSTER)), 0
    for rule in sorted(rules, key=lambda rule: rule.line):
        copies = 1 if rule.fields.get("log", "nolog") == "nolog" else 2
        total += sum(
            copies for _ in builder.conditions(rule.services, rule.source, rule.dest, rule.ipversion)
        )
        if total > limit:
            return rule
    return None


def excess_text(limit: int) -> str:
    return f"more than {limit} kernel rules: merge rules, with IP sets and port ranges"


def cut_at_limit(file: FirewallFile) -> None:
    """Make a host's or the cluster's file faulty if it is too large. A rule that blocks replaces the rest."""
    if (excess := first_excess(file, MAX_HOST_RULES)) is None:
        return
    cause = f"from this line on, the file compiles to {excess_text(MAX_HOST_RULES)}"
    file.problems.append(Problem(excess.line, cause, widens=True))
    for rules in _lists(file):
        rest = [rule for rule in rules.lines if rule.line >= excess.line]
        kinds = {
            rule.fields["type"] for rule in rest if _is_active(rule) and rule.fields["action"] != "ACCEPT"
        }
        kinds.update(*(rule.blocks for rule in rest))
        blocks = tuple(each for each in ("in", "out", "forward") if kinds & {each, "group"})
        rules.lines[:] = [rule for rule in rules.lines if rule.line < excess.line]
        rules.lines.extend(Rule({}, line=rule.line, raw=rule.text, blocks=blocks) for rule in rest[:1])


def _lists(file: FirewallFile) -> list[RuleList]:
    return [RuleList(file.stray), file.rules, *file.groups.values()]


def _is_active(rule: Rule) -> bool:
    return rule.raw is None and rule.enable and not rule.errors
