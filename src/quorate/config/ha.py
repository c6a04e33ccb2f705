"""The files of high availability: what it manages, where that may run, and how it is (guests 5.1)."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from typing import Any, Final

from quorate.config.complaints import complain
from quorate.config.sections import Checked, SectionFile, SectionType, check_sections
from quorate.schema import Boolean, Integer, String

RESOURCES_FILE: Final = "ha/resources.cfg"
RULES_FILE: Final = "ha/rules.cfg"
MANAGER_FILE: Final = "ha/manager_status"
_GUEST_TYPES: Final = {"qemu": "vm", "lxc": "ct"}
STATES: Final = ("started", "stopped", "enabled", "disabled", "ignored")
RULE_TYPES: Final = ("node-affinity", "resource-affinity")

_TEXT: Final = String(optional=True)
_COUNT: Final = Integer(minimum=0, optional=True)
_SWITCH: Final = Boolean(optional=True)
_RESOURCE: Final = SectionType(
    {
        "state": String(enum=STATES, optional=True),
        "max_restart": _COUNT,
        "max_relocate": _COUNT,
        "failback": _SWITCH,
        "group": _TEXT,
        "comment": _TEXT,
    }
)
_RULE: Final = {
    "resources": String(format="string-list"),
    "disable": _SWITCH,
    "comment": _TEXT,
}
_RULES: Final = {
    "node-affinity": SectionType(
        {**_RULE, "nodes": String(format="string-list"), "strict": _SWITCH},
    ),
    "resource-affinity": SectionType({**_RULE, "affinity": String(enum=("positive", "negative"))}),
}


def resource_id(kind: str, vmid: int) -> str:
    """Of a guest: ``vm:100`` or ``ct:100``."""
    return f"{_GUEST_TYPES.get(kind, kind)}:{vmid}"


def parse_resources(text: str) -> dict[str, Mapping[str, object]]:
    """By id, e.g. ``vm:100``: what the file says of each; ``state`` is always there."""
    found, warnings = check_sections(SectionFile(text), {"vm": _RESOURCE, "ct": _RESOURCE}, _guest_problem)
    complain(RESOURCES_FILE, warnings)
    return {f"{section.type}:{name}": _resource(section) for name, section in found.items()}


def is_managed(state: object) -> bool:
    """Return whether HA manages a guest with this resource state; None means that it has no resource.

    This is the only definition of "managed". All commands act directly on an ``ignored`` guest.
    """
    return state not in (None, "ignored")


def managed_resources(text: str) -> dict[str, Mapping[str, object]]:
    """Parse ``resources.cfg`` like `parse_resources`, and return only the resources that HA manages."""
    return {sid: resource for sid, resource in parse_resources(text).items() if is_managed(resource["state"])}


def parse_rules(text: str) -> dict[str, tuple[str, Mapping[str, object]]]:
    """By name and in the file's order: type and values, lists as lists."""
    found, warnings = check_sections(SectionFile(text), _RULES, _rule_problem)
    complain(RULES_FILE, warnings)
    return {name: (section.type, section.values) for name, section in found.items()}


def parse_state(content: bytes) -> dict[str, Any]:
    """A file in which a manager tells its state; an empty object where it is missing or being written."""
    try:
        found = json.loads(content or b"{}")
    except ValueError:
        return {}
    return found if isinstance(found, dict) else {}


def states(resources: Mapping[str, Mapping[str, object]], manager: Mapping[str, Any]) -> dict[str, str]:
    """State of each managed guest by its id, or what is requested until the manager tracks it; and of each
    node that the manager knows, as ``node:NAME``."""
    tracked, nodes = (_object(manager.get(key)) for key in ("service_status", "node_status"))
    found = {f"node:{name}": str(state) for name, state in nodes.items()}
    for sid, resource in resources.items():
        service = _object(tracked.get(sid)) if is_managed(resource["state"]) else {}
        found[sid] = str(service.get("state", resource["state"]))
    return found


def _object(value: object) -> dict[str, Any]:
    return value if isinstance(value, dict) else {}


def _resource(section: Checked) -> dict[str, object]:
    state = section.values.get("state", "started")
    return {**section.values, "state": "started" if state == "enabled" else state}


def _guest_problem(name: str) -> str | None:
    return None if re.fullmatch(r"[1-9][0-9]{2,8}", name) else f"'{name}' is no number of a guest"


def _rule_problem(name: str) -> str | None:
    return None if re.fullmatch(r"(?i:[a-z][a-z0-9_-]+)", name) else f"invalid name of a rule '{name}'"
