"""What members with an older quorate lack. Their ``lrm_status`` identifies them, also while offline."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from quorate.config.availability.ha_model import HaConfig, NodeRule
from quorate.config.availability.ha_state import AgentStatus, Service


def older_nodes(agents: Mapping[str, AgentStatus]) -> list[str]:
    return sorted(node for node, agent in agents.items() if _is_older(agent))


def move_may_kill(sid: str, service: Service, agents: Mapping[str, AgentStatus]) -> bool:
    """Return whether this is a container that its node, with 0.5 or older, kills if it shuts down slowly."""
    agent = agents.get(service.node)
    is_older = agent is not None and agent.protocol in (1, 2)
    return sid.startswith("ct:") and service.state == "started" and is_older


def negative_rule_problem(rule: NodeRule, agents: Mapping[str, AgentStatus]) -> str | None:
    """Return what older members would do with an enabled negative rule, which they take for a broken one."""
    if not rule.negative or rule.disable or not (older := older_nodes(agents)):
        return None
    effect = "neither start nor recover the resources of" if rule.strict else "ignore"
    return f"{_label(older)} would {effect} the negative rule '{rule.name}': upgrade, or use a positive rule"


def unsupported_settings(config: HaConfig, agents: Mapping[str, AgentStatus]) -> Iterator[str]:
    """Yield a warning for each setting that an older member would not apply."""
    if not (older := older_nodes(agents)):
        return
    for rule in config.rules:
        if isinstance(rule, NodeRule) and (problem := negative_rule_problem(rule, agents)):
            yield problem
    if config.settings.auto_rebalance and not all(each.auto_rebalance for each in config.resources.values()):
        yield f"as master, {_label(older)} would ignore 'auto-rebalance 0': upgrade, or turn balancing off"


def _is_older(agent: AgentStatus | None) -> bool:
    return agent is not None and agent.protocol == 1


def _label(nodes: list[str]) -> str:
    return f"{', '.join(nodes)} (quorate 0.4 or older)"
