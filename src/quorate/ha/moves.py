"""What the affinity rules mean for a requested move: which resources follow or block it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from quorate.base.dataclass import dataclass
from quorate.config.availability.ha import is_managed
from quorate.config.availability.ha_model import HaConfig
from quorate.config.availability.ha_state import ManagerStatus
from quorate.ha.engine.placement.rules import apply_groups, compile_rules


@dataclass(frozen=True, slots=True)
class MovePreview:
    comigrated: tuple[str, ...]
    """Resources with positive affinity that move too."""
    blocking: tuple[str, ...]
    """Resources with negative affinity that are on the target or on their way there."""
    forbidden_by: str | None
    """The strict node affinity rule that excludes the target."""


class MovePlanner:
    """Previews moves. ``owners`` locates the resources that the master does not track yet."""

    def __init__(
        self, config: HaConfig, manager: ManagerStatus, nodes: Collection[str], owners: Mapping[str, str]
    ) -> None:
        self._config, self._manager, self._owners = config, manager, owners
        self._constraints = compile_rules(apply_groups(config).rules, nodes)

    def preview(self, sid: str, target: str) -> MovePreview:
        rules = self._constraints
        return MovePreview(
            comigrated=tuple(
                each for each in rules.partners(sid) if self._destination(each) not in (None, target)
            ),
            blocking=tuple(each for each in rules.opponents(sid) if self._destination(each) == target),
            forbidden_by=None if rules.permits(sid, target) else rules.node_rules[sid].name,
        )

    def _destination(self, sid: str) -> str | None:
        """Return the node on which a managed resource is after its queued or running move."""
        resource = self._config.resources.get(sid)
        if resource is None or not is_managed(resource.state):
            return None
        service = self._manager.service_status.get(sid)
        if service is None:
            return self._owners.get(sid)
        if service.cmd is not None and service.cmd[0] in ("migrate", "relocate"):
            return service.cmd[1]
        return service.target or service.node
