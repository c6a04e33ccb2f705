"""The administrator's configuration. It reaches the engine as text, through the real parser."""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import lru_cache
from typing import NamedTuple

from quorate.config.availability.ha_files import parse_config
from quorate.config.availability.ha_model import HaConfig


class Rule(NamedTuple):
    """``kind`` is strict, prefer, positive or negative. ``nodes`` may carry priorities."""

    kind: str
    sids: tuple[str, ...]
    nodes: tuple[str, ...] = ()
    avoids: bool = False


@dataclass(frozen=True)
class Config:
    states: tuple[tuple[str, str], ...] = ()
    rules: tuple[Rule, ...] = ()
    datacenter: str = ""
    without_failback: tuple[str, ...] = ()
    without_rebalance: tuple[str, ...] = ()
    broken: tuple[str, ...] = ()
    """Resources with a mistyped line; ``rules`` stands for a mistyped rule."""

    def with_state(self, sid: str, state: str | None) -> Config:
        """Add or change a resource; None removes it."""
        states = {**dict(self.states), sid: state}
        return replace(self, states=tuple((sid, state) for sid, state in states.items() if state))


@lru_cache(maxsize=64)
def parse(config: Config) -> HaConfig:
    resources = rules = ""
    for sid, state in config.states:
        resources += f"vm: {sid[3:]}\n\tstate {state[::-1] if sid in config.broken else state}\n"
        resources += "\tauto-rebalance 0\n" if sid in config.without_rebalance else ""
        resources += "\tfailback 0\n\n" if sid in config.without_failback else "\n"
    for number, rule in enumerate(config.rules):
        if rule.nodes:
            rules += f"node-affinity: r{number}\n\tnodes {','.join(rule.nodes)}\n"
            rules += f"\tstrict {int(rule.kind == 'strict')}\n"
            rules += "\taffinity negative\n" if rule.avoids else ""
        else:
            rules += f"resource-affinity: r{number}\n\taffinity {rule.kind}\n"
        rules += f"\tresources {','.join(rule.sids)}\n\n"
    if "rules" in config.broken:
        rules += "node-affinity: typo\n\tnodez n1\n\tresources vm:100\n"
    return parse_config(resources=resources, rules=rules, datacenter=config.datacenter)
