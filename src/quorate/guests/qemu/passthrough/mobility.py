"""What a VM's passed-through devices mean for migration, HA recovery and saving its memory. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import NamedTuple

from quorate.config.mappings import Kind, Mappings
from quorate.guests.qemu.passthrough.syntax import kind_of
from quorate.schema.properties import properties


class MappedResource(NamedTuple):
    kind: Kind
    name: str


def mapped_resource(key: str, value: str) -> MappedResource | None:
    """Return the mapping that an option names, also if the rest of its value is invalid."""
    kind = kind_of(key)
    if kind is None:
        return None
    name = properties(value, "dirid").get("dirid") if kind is Kind.DIRECTORY else None
    name = name or properties(value, "host").get("mapping")
    return None if name is None else MappedResource(kind, name)


def mapped_resources(conf: Mapping[str, str]) -> dict[str, MappedResource]:
    """Return the mappings that the VM uses, by option key."""
    devices = sorted(key for key in conf if kind_of(key) is not None)
    return {key: used for key in devices if (used := mapped_resource(key, conf[key]))}


def unavailable_resources(conf: Mapping[str, str], mappings: Mappings, node: str) -> list[str]:
    """Return the keys whose mapping has no entry for the node."""
    return [
        key
        for key, (kind, name) in mapped_resources(conf).items()
        if name not in mappings.get(kind, {}) or not mappings[kind][name].on(node)
    ]


def offline_only_resources(conf: Mapping[str, str], mappings: Mappings) -> list[str]:
    """Return the keys whose mapped device cannot follow a running VM."""
    return [
        key
        for key, (kind, name) in mapped_resources(conf).items()
        if name not in mappings.get(kind, {}) or not mappings[kind][name].can_migrate_live
    ]


def mapping_blockers(conf: Mapping[str, str], mappings: Mappings, node: str, *, live: bool) -> list[str]:
    """Return why the VM's mapped devices keep it from moving to a node; ``live``: while it runs."""
    used = mapped_resources(conf)
    reasons = [
        f"{used[key].kind.label} mapping '{used[key].name}' of {key} has no entry for node '{node}'"
        for key in unavailable_resources(conf, mappings, node)
    ]
    return [*reasons, *(live_blockers(conf, mappings) if live else ())]


def live_blockers(conf: Mapping[str, str], mappings: Mappings) -> list[str]:
    """Return why the VM's mapped devices keep it from migrating live to any node."""
    keys = offline_only_resources(conf, mappings)
    return [f"mapped devices can only move while the VM is stopped: {', '.join(keys)}"] if keys else []


def unsavable_devices(conf: Mapping[str, str]) -> list[str]:
    """Return the keys whose state QEMU cannot save with the memory. A USB device is just reconnected."""
    return sorted(key for key in conf if kind_of(key) in (Kind.PCI, Kind.DIRECTORY))
