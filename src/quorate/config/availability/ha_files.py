"""Builds the engine's configuration from the texts of the HA files. Never fails on their content.

A broken line sets aside the resources whose placement or state it leaves in doubt. HA does not start, stop or
move them until the line is fixed, and manages all others as usual.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from typing import Any, Final, cast

from quorate.config.availability import ha
from quorate.config.availability.ha_model import (
    Group,
    HaConfig,
    NodeRule,
    Problem,
    Resource,
    ResourceRule,
    Rule,
)
from quorate.config.availability.ha_sections import Entry, Fault, HaFile
from quorate.config.availability.ha_settings import parse_settings
from quorate.config.lines import Line, is_comment

_GUEST_NUMBER: Final = re.compile(r"(?i)(?:(?<![\w:.-])|vm:?|ct:?)([1-9][0-9]{2,8})(?![0-9])")
"""Matches the IDs in a mistyped list of resources, but not node names or priorities."""


def parse_config(*, resources: str = "", rules: str = "", groups: str = "", datacenter: str = "") -> HaConfig:
    """Parse the texts of ``resources.cfg``, ``rules.cfg``, ``groups.cfg`` and ``datacenter.cfg``."""
    files = HaFile(ha.RESOURCES, resources), HaFile(ha.RULES, rules), HaFile(ha.GROUPS, groups)
    return build_config(*files, datacenter=datacenter)


def build_config(resources: HaFile, rules: HaFile, groups: HaFile, *, datacenter: str = "") -> HaConfig:
    """Like `parse_config`, for files that are already parsed."""
    settings, setting_problems = parse_settings(datacenter)
    parsed = {sid: _resource(entry) for sid, entry in resources.entries.items()}
    missing_groups = _missing_groups(resources, groups)
    # Where several problems affect a resource, the one in its own section is reported.
    set_aside = {
        **_set_aside_by_rules(rules, parsed),
        **_set_aside_by_groups(groups, parsed),
        **missing_groups,
        **{sid: _first_problem(resources, entry) for sid, entry in resources.entries.items() if entry.errors},
    }
    problems = [*_problems(resources), *missing_groups.values(), *_problems(rules), *_problems(groups)]
    return HaConfig(
        resources=parsed,
        rules=tuple(build_rule(entry) for entry in rules.entries.values() if not entry.errors),
        groups=tuple(_group(entry) for entry in groups.entries.values() if not entry.errors),
        settings=settings,
        set_aside={sid: problem for sid, problem in set_aside.items() if ha.is_managed(parsed[sid].state)},
        problems=(*problems, *setting_problems),
    )


def build_rule(entry: Entry) -> Rule:
    """Convert an entry of ``rules.cfg`` that has no errors."""
    values: dict[str, Any] = {**entry.values, "name": entry.name}
    values["resources"] = tuple(dict.fromkeys(values["resources"]))
    if entry.type == "resource-affinity":
        return ResourceRule(**values)
    values["negative"] = values.pop("affinity", None) == "negative"
    return NodeRule(**{**values, "nodes": node_priorities(values["nodes"])})


def node_priorities(nodes: Iterable[str]) -> dict[str, int]:
    """Convert valid ``NODE[:PRIORITY]`` items."""
    return {node: int(priority or 0) for node, _, priority in (item.partition(":") for item in nodes)}


def _resource(entry: Entry) -> Resource:
    values: dict[str, Any] = {**entry.values, "state": ha.requested_state(entry)}
    values.pop("comment", None)
    values["auto_rebalance"] = values.pop("auto-rebalance", True)
    return Resource(**values)


def _group(entry: Entry) -> Group:
    values: dict[str, Any] = {
        **entry.values,
        "nodes": node_priorities(cast("list[str]", entry.values["nodes"])),
    }
    return Group(name=entry.name, **values)


def _missing_groups(resources: HaFile, groups: HaFile) -> dict[str, Problem]:
    return {
        sid: _problem(resources, Fault(entry.line_of("group"), f"group '{name}' does not exist"))
        for sid, entry in resources.entries.items()
        if (name := entry.values.get("group")) is not None and name not in groups.entries
    }


def _set_aside_by_groups(groups: HaFile, resources: Mapping[str, Resource]) -> dict[str, Problem]:
    broken = {name: _first_problem(groups, entry) for name, entry in groups.entries.items() if entry.errors}
    return {sid: broken[resource.group] for sid, resource in resources.items() if resource.group in broken}


def _set_aside_by_rules(rules: HaFile, resources: Mapping[str, Resource]) -> dict[str, Problem]:
    """Set aside the resources of each broken rule that may be binding, instead of placing them without it."""
    set_aside: dict[str, Problem] = {}
    faults = sorted(rules.faults, key=lambda fault: fault.line)
    position = 0
    for line in rules.strays:
        while position + 1 < len(faults) and faults[position + 1].line <= line.number:
            position += 1
        set_aside |= dict.fromkeys(_named([line], resources), _problem(rules, faults[position]))
    for entry in rules.entries.values():
        if entry.errors and _may_be_binding(entry):
            named = _named([*entry.lines(), *entry.strays], resources)
            set_aside |= dict.fromkeys(named, _first_problem(rules, entry))
    return set_aside


def _may_be_binding(entry: Entry) -> bool:
    """A rule that is certainly disabled, or only a preference, is not worth its guests' failover."""
    if entry.damaged:
        return True
    if entry.values.get("disable"):
        return False
    is_unclear = "strict" in entry.texts or any(fault.key == "strict" for fault in entry.errors)
    return entry.type != "node-affinity" or is_unclear or bool(entry.values.get("strict"))


def _named(lines: Iterable[Line], resources: Mapping[str, Resource]) -> list[str]:
    texts = (line.text for line in lines if line.key != "comment" and not is_comment(line.text))
    numbers = (number for text in texts for number in _GUEST_NUMBER.findall(text))
    return [sid for number in numbers for sid in (f"vm:{number}", f"ct:{number}") if sid in resources]


def _problems(file: HaFile) -> list[Problem]:
    faults = [fault for entry in file.entries.values() for fault in (*entry.errors, *entry.notes)]
    return [_problem(file, fault) for fault in sorted([*faults, *file.faults], key=lambda fault: fault.line)]


def _first_problem(file: HaFile, entry: Entry) -> Problem:
    return _problem(file, entry.errors[0])


def _problem(file: HaFile, fault: Fault) -> Problem:
    return Problem(file=file.format.file, line=fault.line, cause=fault.cause)
