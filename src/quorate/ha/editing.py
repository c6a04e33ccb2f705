"""Checks and applies an administrator's changes to resources, rules and groups.

All functions raise HaError for a refusal, and CfsError.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

from quorate.cfs.errors import CfsError
from quorate.cluster.votes import indispensable_nodes
from quorate.config.availability import ha, ha_changes
from quorate.config.availability.ha import HaError
from quorate.config.availability.ha_files import build_rule
from quorate.config.availability.ha_model import Group, Problem, Rule
from quorate.config.availability.ha_sections import Format, HaFile
from quorate.config.guest import path_of
from quorate.guests.core.config.sizing import current_section
from quorate.ha.engine.pause.cover import why_cluster_resets
from quorate.ha.engine.placement.rules import check_node_names, check_rules
from quorate.ha.fencing.votes import read_vote_config
from quorate.ha.store import HaStore
from quorate.schema import parse_boolean

TextReview = Callable[[str], None]
"""Gets the new text of a file, after the checks and under the lock."""
Values = Mapping[str, Any]


class InvalidRuleError(HaError):
    """A rule contradicts itself or other rules. ``errors`` has the reasons by property."""

    def __init__(self, rule: str, errors: Mapping[str, list[str]]) -> None:
        super().__init__(f"Rule '{rule}' is invalid.")
        self.errors = errors


def add_resource(store: HaStore, sid: str, values: Values, *, force: bool = False) -> None:
    """Put an existing guest that can start under HA. ``force``: skip `check_votes`."""
    with _change(store, "create resource failed"):
        check_guest(store, sid)
        if not force:
            check_votes(store, sid, store.owners()[sid])
        _check_group(store, values)
        store.add_resource(sid, _normalize_state(values))


def update_resource(
    store: HaStore, sid: str, values: Values, delete: Collection[str], digest: str | None
) -> None:
    if values.get("state") != "disabled":
        store.check_not_in_error(sid)
    with _change(store, "update resources config failed"):
        store.check_digest(ha.RESOURCES, digest)
        if (values.get("state", "ignored") != "ignored" or "state" in delete) and _is_standby(store, sid):
            raise HaError(
                f"resource '{sid}' is a standby of another site; 'pvesr site takeover' gives it back to HA"
            )
        _check_group(store, values)
        store.update_resource(sid, _normalize_state(values), delete)


def remove_resource(store: HaStore, sid: str, *, purge: bool) -> None:
    if sid not in store.read(ha.RESOURCES)[0].entries:
        raise HaError(f"cannot delete service '{sid}', not HA managed!")
    with _change(store, "delete resource failed"):
        store.remove_resource(sid, purge=purge)


def check_guest(store: HaStore, sid: str) -> None:
    """Raise HaError unless HA can manage the guest."""
    kind, _, vmid = sid.partition(":")
    guest = store.cfs.guests().get(int(vmid))
    if guest is None:
        raise HaError(f"resource '{sid}' does not exist in cluster")
    if ha.resource_id(guest.kind, int(vmid)) != sid:
        raise HaError(
            f"resource '{sid}' - guest with ID {vmid} is not a {'VM' if kind == 'vm' else 'container'}"
        )
    if parse_boolean(_guest_options(store, sid).get("template", "0")):
        raise HaError(f"resource '{sid}' is a template, which cannot be started; add a clone of it instead")
    if _is_standby(store, sid):
        raise HaError(f"resource '{sid}' is a standby of another site; add it after 'pvesr site takeover'")


def check_votes(store: HaStore, sid: str, node: str) -> None:
    """Raise HaError if managing a guest on ``node`` would let another node's failure stop that guest.

    A node that already takes part in HA has nothing more to lose. Its LRM stays active for ten minutes after
    its last resource, so a client can replace that.
    """
    config = read_vote_config(store.host)
    if config is None or not (others := [each for each in indispensable_nodes(config) if each != node]):
        return
    agent, owners = store.agents().get(node), store.owners()
    managed = (other for other, each in store.config().resources.items() if ha.is_managed(each.state))
    if (agent is not None and agent.state == "active") or node in map(owners.get, managed):
        return
    effect = f"then pauses {sid} until quorum returns, or kills it if it cannot be paused"
    if why_cluster_resets(store.members(), store.agents()) is not None:
        effect = "with a managed guest its watchdog then resets it with all its guests"
    raise HaError(
        f"if '{others[0]}' fails, '{node}' loses quorum, and {effect}. Add a vote with"
        " 'pvecm qdevice setup ADDRESS' or another node first, or accept that with"
        f" 'ha-manager add {sid} --force 1'"
    )


def add_rule(
    store: HaStore, kind: str, name: str, values: Values, review: TextReview = lambda _: None
) -> None:
    """Append a rule. Raises InvalidRuleError if it conflicts with the others."""
    _check_converted(store, "create")
    with _change(store, "create ha rule failed"):
        if name in store.read(ha.RULES)[0].entries:
            raise HaError(f"HA rule '{name}' already defined")
        values = _check_lists(store, {"nodes": [], **values} if kind == "node-affinity" else values)
        text = ha_changes.add_entry(ha.RULES, store.text(ha.RULES_FILE), kind, name, values)
        _write_rules(store, text, name, review)


def update_rule(
    store: HaStore,
    kind: str,
    name: str,
    values: Values,
    delete: Collection[str],
    digest: str | None,
    review: TextReview = lambda _: None,
) -> None:
    """Change a rule. Raises InvalidRuleError if it would conflict with the others."""
    _check_converted(store, "update")
    with _change(store, "update HA rules failed"):
        store.check_digest(ha.RULES, digest)
        file = HaFile(ha.RULES, store.text(ha.RULES_FILE))
        if name not in file.entries:
            raise HaError(f"HA rule '{name}' does not exist")
        if (actual := file.entries[name].type) != kind:
            raise HaError(f"HA rule '{name}' has the type '{actual}', which cannot be changed")
        text = ha_changes.update_entry(file, name, _check_lists(store, values), delete)
        _write_rules(store, text, name, review)


def remove_rule(store: HaStore, name: str) -> None:
    with _change(store, "delete ha rule failed"):
        file = HaFile(ha.RULES, store.text(ha.RULES_FILE))
        if name not in file.entries:
            raise HaError(f"HA rule '{name}' does not exist")
        file.delete(file.entries[name])
        store.write(ha.RULES_FILE, file.to_text())


def rule_errors(file: HaFile, nodes: Collection[str]) -> dict[str, dict[str, list[str]]]:
    """Return why rules are not applied, by rule and property: broken lines and failed checks."""
    errors: dict[str, dict[str, list[str]]] = {}
    for name, entry in file.entries.items():
        for fault in entry.errors:
            text = f"{file.format.file}, line {fault.line}: {fault.cause}"
            errors.setdefault(name, {}).setdefault(fault.key or "rule", []).append(text)
    usable = [build_rule(entry) for entry in file.entries.values() if not entry.errors]
    for problem in check_rules(usable, nodes):
        errors.setdefault(problem.rule, {}).setdefault(problem.property, []).append(problem.text)
    return errors


def file_warnings(store: HaStore, declared: Format) -> list[str]:
    """Return the problems of a file that no entry's errors show: skipped lines, and unknown nodes."""
    config = store.config()
    entries: dict[Format, Iterable[Rule | Group]] = {ha.RULES: config.rules, ha.GROUPS: config.groups}
    faults = store.read(declared)[0].faults
    warnings = [str(Problem(file=declared.file, line=fault.line, cause=fault.cause)) for fault in faults]
    return warnings + check_node_names(entries.get(declared, ()), store.members())


def has_groups(store: HaStore) -> bool:
    """Return whether the cluster still has groups that the master has not converted to rules."""
    return bool(store.read(ha.GROUPS)[0].entries)


def require_groups(store: HaStore, action: str) -> None:
    if not has_groups(store):
        noun = "groups" if action == "index" else "group"
        raise HaError(f"cannot {action} {noun}: ha groups have been migrated to rules")


def add_group(store: HaStore, name: str, values: Values) -> None:
    require_groups(store, "create")
    with _change(store, "create ha group failed"):
        require_groups(store, "create")
        if name in store.read(ha.GROUPS)[0].entries:
            raise HaError(f"ha group ID '{name}' already defined")
        text = ha_changes.add_entry(
            ha.GROUPS, store.text(ha.GROUPS_FILE), "group", name, _check_lists(store, values)
        )
        store.write(ha.GROUPS_FILE, text)


def update_group(
    store: HaStore,
    name: str,
    values: Values,
    delete: Collection[str],
    digest: str | None,
    review: TextReview = lambda _: None,
) -> None:
    require_groups(store, "update")
    with _change(store, "update ha group failed"):
        store.check_digest(ha.GROUPS, digest)
        text = ha_changes.update_entry(_group_file(store, name), name, _check_lists(store, values), delete)
        review(text)
        store.write(ha.GROUPS_FILE, text)


def remove_group(store: HaStore, name: str) -> None:
    require_groups(store, "delete")
    with _change(store, "delete ha group failed"):
        file = _group_file(store, name)
        for sid, resource in store.config().resources.items():
            if resource.group == name:
                raise HaError(f"ha group is used by service '{sid}'")
        file.delete(file.entries[name])
        store.write(ha.GROUPS_FILE, file.to_text())


@contextmanager
def _change(store: HaStore, failure: str) -> Iterator[None]:
    """Hold the lock, and prefix errors as the original does."""
    try:
        with store.locked():
            yield
    except InvalidRuleError:
        raise
    except (HaError, CfsError) as err:
        raise HaError(f"{failure}: {err}") from err


def _normalize_state(values: Values) -> Values:
    return {**values, "state": "started"} if values.get("state") == "enabled" else values


def _check_group(store: HaStore, values: Values) -> None:
    if "group" not in values:
        return
    if not has_groups(store):
        raise HaError("invalid parameter 'group': ha groups have been migrated to rules")
    _group_file(store, values["group"])


def _group_file(store: HaStore, name: str) -> HaFile:
    file = HaFile(ha.GROUPS, store.text(ha.GROUPS_FILE))
    if name not in file.entries:
        raise HaError(f"no such ha group '{name}'")
    return file


def _check_converted(store: HaStore, action: str) -> None:
    if has_groups(store):
        raise HaError(f"cannot {action} ha rule: ha groups have not been migrated yet")


def _check_lists(store: HaStore, values: Values) -> Values:
    """Check the given resources and nodes, and return the values with these lists sorted."""
    lists = {key: sorted(set(values[key])) for key in ("resources", "nodes") if key in values}
    for key, items in lists.items():
        if not items:
            raise HaError(f"no {key} were specified")
    resources, members = store.read(ha.RESOURCES)[0].entries, store.members()
    if unmanaged := [sid for sid in lists.get("resources", ()) if sid not in resources]:
        raise HaError(f"cannot use unmanaged resource(s) {', '.join(unmanaged)}.")
    nodes = [item.partition(":")[0] for item in lists.get("nodes", ())]
    if unknown := [node for node in nodes if node not in members]:
        raise HaError(f"cannot use non-existent node(s) {', '.join(unknown)}.")
    if repeated := [node for node in nodes if nodes.count(node) > 1]:
        raise HaError(f"node '{repeated[0]}' is listed more than once")
    return {**values, **lists}


def _write_rules(store: HaStore, text: str, name: str, review: TextReview) -> None:
    file = HaFile(ha.RULES, text)
    errors = rule_errors(file, store.members())
    if name in errors and not file.entries[name].values.get("disable"):
        raise InvalidRuleError(name, errors[name])
    review(text)
    store.write(ha.RULES_FILE, text)


def _is_standby(store: HaStore, sid: str) -> bool:
    return _guest_options(store, sid).get("lock") == "standby"


def _guest_options(store: HaStore, sid: str) -> Mapping[str, str]:
    """Return none for a guest that does not exist."""
    vmid = int(sid.partition(":")[2])
    if (guest := store.cfs.guests().get(vmid)) is None:
        return {}
    return current_section(store.text(path_of(guest.node, guest.kind, vmid)))
