"""When the master replaces ``groups.cfg`` by rules: once every node runs a version that knows rules."""

from __future__ import annotations

import re
from typing import Final

from quorate.ha.engine.effects import ConvertGroups, EffectError, Report, Steps
from quorate.ha.engine.master_state import MasterState
from quorate.ha.engine.placement.assignments import INACTIVE

FIRST_ATTEMPT: Final = 3
ATTEMPT_INTERVAL: Final = 6
"""Both in regular rounds."""

_VERSION: Final = re.compile(r"([0-9]{1,9})\.([0-9]{1,9})[.-]([0-9]{1,9})(?:~([0-9]{1,9}))?")
_FIRST_WITH_RULES: Final = (9, 0, 0, 16)


class GroupConversion:
    """Tries the conversion about once a minute while there are groups."""

    def __init__(self) -> None:
        self._countdown = FIRST_ATTEMPT

    def step(self, master: MasterState) -> Steps[None]:
        if not master.view.config.groups or not master.regular:
            return
        self._countdown -= 1
        if self._countdown > 0:
            return
        self._countdown = ATTEMPT_INTERVAL
        for node in sorted(master.status.node_status):
            if (blocker := _find_blocker(master, node)) is not None:
                code, text = blocker
                message = f"HA groups are not converted to rules yet: node '{node}' {text}"
                yield from Report(message, ("groups", "refused", f"{code}:{node}"))
                return
        try:
            yield from ConvertGroups()
        except EffectError as err:
            yield from Report(f"cannot convert the HA groups to rules: {err}", level="warning")
        else:
            yield from Report("HA groups were converted to rules", ("groups", "migrated", None))


def knows_rules(version: str) -> bool:
    """Return whether a pve-manager version is at least 9.0.0~16. As in Debian, ``~`` marks a prerelease."""
    if (match := _VERSION.match(version)) is None:
        return False
    return tuple(float(part or "inf") for part in match.groups()) >= _FIRST_WITH_RULES


def _find_blocker(master: MasterState, node: str) -> tuple[str, str] | None:
    agent, state = master.view.agents.get(node), master.nodes.state(node)
    if state != "online":
        return "state", f"is in state '{state}'"
    if agent is None:
        return "lrm", "has no LRM status"
    busy = any(node in (s.node, s.target) and s.state not in INACTIVE for s in master.services.values())
    if agent.state != "active" and (agent.state != "wait_for_agent_lock" or busy):
        return "lrm", f"has its LRM in state '{agent.state}'"
    if agent.mode != "active":
        return "mode", f"has its LRM in mode '{agent.mode}'"
    if not knows_rules(version := master.view.versions.get(node, "unknown")):
        return "version", f"runs pve-manager version {version}, which is older than 9.0.0~16"
    return None
