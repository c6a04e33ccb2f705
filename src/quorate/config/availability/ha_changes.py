"""Edits the texts of the HA section files. Lines that a change does not concern stay as they are."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from quorate.base.errors import raising
from quorate.config.availability import ha
from quorate.config.availability.ha import HaError
from quorate.config.availability.ha_files import build_config
from quorate.config.availability.ha_sections import Entry, Format, HaFile
from quorate.schema.formats import split_list

GROUP_RULE_PREFIX: Final = "ha-group-"


def add_entry(declared: Format, text: str, kind: str, name: str, values: Mapping[str, object]) -> str:
    """Append a resource, rule or group; the caller has checked that it is new. Raises HaError."""
    file = HaFile(declared, text)
    with raising(HaError, ValueError):
        file.create(kind, name, values)
    return _checked(file, f"{kind}:{name}" if declared.typed_ids else name)


def update_entry(file: HaFile, key: str, values: Mapping[str, object], delete: Collection[str] = ()) -> str:
    """Change an existing entry and return the file's text.

    Raises HaError if the entry would still be broken afterwards, except for a rule that is then disabled.
    """
    entry = file.entries[key]
    if both := sorted(values.keys() & delete):
        raise HaError(f"cannot set and delete property '{both[0]}' at the same time")
    if entry.damaged:
        _check_repair(file, key, entry, values)
    with raising(HaError, ValueError):
        file.update(entry, values, delete)
    return _checked(file, key)


def remove_from_rules(text: str, sid: str) -> str:
    """Take a resource out of all rules, and delete the rules that it leaves empty."""
    file = HaFile(ha.RULES, text)
    for section in list(file):
        members = split_list(section.values.get("resources", ""))
        if sid not in members:
            continue
        if remaining := [member for member in members if member != sid]:
            section.values["resources"] = ",".join(remaining)
        elif (entry := file.entries.get(section.name)) is not None and len(entry.sections) == 1:
            file.delete(entry)
        else:
            file.discard(section)
    return file.to_text()


def convert_groups(resources: str, rules: str, groups: str) -> tuple[str, str]:
    """Return ``resources.cfg`` and ``rules.cfg`` with node affinity rules in place of the groups.

    A conversion that was interrupted between the two files can be repeated. Raises HaError while a broken
    line could make it lose a restriction.
    """
    resource_file, rule_file = HaFile(ha.RESOURCES, resources), HaFile(ha.RULES, rules)
    group_file = HaFile(ha.GROUPS, groups)
    config = build_config(resource_file, rule_file, group_file)
    for file in (group_file, resource_file):
        for fault in (*file.faults, *(fault for entry in file.entries.values() for fault in entry.errors)):
            where = f"{file.format.file}, line {fault.line}"
            raise HaError(f"cannot convert the HA groups to rules: {where}: {fault.cause}")
    members: dict[str | None, list[str]] = {}
    for sid, resource in config.resources.items():
        members.setdefault(resource.group, []).append(sid)
    for group in config.groups:
        if group.name not in members:
            continue
        name = GROUP_RULE_PREFIX + group.name
        if name in rule_file.entries:
            rule_file.delete(rule_file.entries[name])
        values = {
            "resources": sorted(members[group.name]),
            "nodes": group_file.entries[group.name].values["nodes"],
            "comment": group.comment or f"Generated from HA group '{group.name}'.",
        }
        rule_file.create("node-affinity", name, {**values, "strict": True} if group.restricted else values)
        for sid in members[group.name]:
            if group.nofailback:
                resource_file.update(resource_file.entries[sid], {"failback": False}, ["group"])
            else:
                resource_file.update(resource_file.entries[sid], {}, ["group", "failback"])
    return resource_file.to_text(), rule_file.to_text()


def _check_repair(file: HaFile, key: str, entry: Entry, values: Mapping[str, object]) -> None:
    """Refuse to repair an entry's structure unless the caller settles what the damage leaves in doubt."""
    declared = file.format.types[entry.type].keys
    needed = [name for name in ("state", "strict", "restricted", "affinity") if name in declared]
    if not values.keys() >= set(needed):
        fault = next(fault for fault in entry.errors if fault.key is None)
        raise HaError(
            f"'{key}' is damaged ({file.format.file}, line {fault.line}: {fault.cause});"
            f" set its {' and '.join(map(repr, needed))} to repair it, or edit the file"
        )


def _checked(file: HaFile, key: str) -> str:
    text = file.to_text()
    entry = HaFile(file.format, text).entries[key]
    if entry.errors and (entry.damaged or not _is_switched_off(entry)):
        causes = "; ".join(fault.cause for fault in entry.errors)
        raise HaError(f"'{key}' would be invalid in {file.format.file}: {causes}")
    return text


def _is_switched_off(entry: Entry) -> bool:
    return bool(entry.values.get("disable")) or entry.values.get("state") == "ignored"
