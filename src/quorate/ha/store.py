"""Reads the HA configuration, and makes every change to it under the lock ``domain-ha``."""

from __future__ import annotations

from quorate.cfs.ha_store import ResourceStore
from quorate.config import datacenter, ha, ha_changes
from quorate.config.ha import HaError
from quorate.config.ha_files import parse_config
from quorate.config.ha_model import HaConfig
from quorate.config.lines import decode
from quorate.node.host import Host

__all__ = ["HaError", "HaStore"]


class HaStore(ResourceStore):
    """The HA files of the cluster. All methods raise CfsError, and HaError for a refusal."""

    def __init__(self, host: Host) -> None:
        super().__init__(host.cfs, host.out.error)

    def config(self) -> HaConfig:
        """Read the whole configuration, without the lock."""
        return parse_config(
            resources=decode(self.content(ha.RESOURCES_FILE)),
            rules=decode(self.content(ha.RULES_FILE)),
            groups=decode(self.content(ha.GROUPS_FILE)),
            datacenter=decode(self.content(datacenter.FILE)),
        )

    def convert_groups(self, *, timeout: float = 0) -> None:
        """Replace ``groups.cfg`` by node affinity rules. Does not wait for the lock by default."""
        with self.locked(timeout):
            paths = (ha.RESOURCES_FILE, ha.RULES_FILE, ha.GROUPS_FILE)
            resources, rules = ha_changes.convert_groups(*(self._text(path) for path in paths))
            # In this order every intermediate state has all restrictions.
            self._write(ha.RULES_FILE, rules)
            self._write(ha.RESOURCES_FILE, resources)
            self.cfs.remove(ha.GROUPS_FILE)
