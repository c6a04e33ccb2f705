"""Splits datacenter.cfg into the part that Proxmox VE accepts and the rest, and merges them again. Pure."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from quorate.config.companion.names import DATACENTER, OWN_KEYS, OWN_MIGRATION_TYPE
from quorate.config.keyvalue import KeyValues
from quorate.config.lines import Line
from quorate.schema.properties import properties, property_parts

_POLICY: Final = "shutdown_policy"
_SUBSTITUTE: Final = "secure"
"""The migration type of the nodes that do not read the companion. It is encrypted too."""


def merge(shared: str, companion: str) -> tuple[str, list[str]]:
    """Return the whole file, and the companion's settings that no longer apply."""
    file, own, dropped = KeyValues.parse(shared), KeyValues.parse(companion).values, []
    parts = property_parts(file.values.get("ha", ""))
    if missing := [part for part in property_parts(own.get("ha", "")) if part[0] not in dict(parts)]:
        file.values["ha"] = _join([*parts, *missing])
    if any(map(_is_own_migration, own.lines)):
        migration = properties(file.values.get("migration", ""), "type")
        if migration.get("type") == _SUBSTITUTE:
            file.values["migration"] = _with_type(migration, OWN_MIGRATION_TYPE)
        elif migration.get("type") != OWN_MIGRATION_TYPE:
            dropped.append(f"migration: {OWN_MIGRATION_TYPE}")
    return file.to_text(), dropped


def split(text: str, companion: str) -> tuple[str, str]:
    """Return the part for Proxmox VE, and ours. Unknown keys of the present ``companion`` stay ours."""
    file, own = KeyValues.parse(text), KeyValues.parse("")
    earlier = dict(property_parts(KeyValues.parse(companion).values.get("ha", "")))
    keys = {*OWN_KEYS[DATACENTER], *earlier} - {_POLICY}
    parts = property_parts(file.values.get("ha", ""))
    if ours := [part for part in parts if part[0] in keys]:
        own.values["ha"] = _join(ours)
        if theirs := [part for part in parts if part[0] not in keys]:
            file.values["ha"] = _join(theirs)
        else:
            del file.values["ha"]
    migration = properties(file.values.get("migration", ""), "type")
    if migration.get("type") == OWN_MIGRATION_TYPE:
        own.values["migration"] = OWN_MIGRATION_TYPE
        file.values["migration"] = _with_type(migration, _SUBSTITUTE)
    return file.to_text(), own.to_text()


def unused_lines(companion: str) -> list[str]:
    """Return the companion's lines that `merge` does not read."""
    lines = KeyValues.parse(companion).lines
    return [line.text for line in lines if line.key != "ha" and not _is_own_migration(line)]


def _is_own_migration(line: Line) -> bool:
    return line.key == "migration" and properties(line.value, "type") == {"type": OWN_MIGRATION_TYPE}


def _with_type(migration: dict[str, str], kind: str) -> str:
    return _join([(None, kind), *(part for part in migration.items() if part[0] != "type")])


def _join(parts: Iterable[tuple[str | None, str]]) -> str:
    return ",".join(value if key is None else f"{key}={value}" for key, value in parts)
