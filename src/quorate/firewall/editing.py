"""Changes a firewall file under its lock, unless that would break a blocking rule.

A change that would lock its author out is deferred: clients pass through such states (decision 154).
"""

from __future__ import annotations

import re
import shutil
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from typing import Any, Literal, NamedTuple, get_args

from quorate.base.dataclass import dataclass
from quorate.base.errors import QuorateError
from quorate.base.process.commands import COMMAND_PATH
from quorate.cfs.errors import CfsError
from quorate.cfs.peers import nodes_without_sdn
from quorate.config.fw.firewall import format_firewall, parse_firewall
from quorate.config.fw.model import (
    CLUSTER_FILE,
    VNET_DIRECTORY,
    FirewallFile,
    Level,
    SdnSet,
    host_file,
    shown,
)
from quorate.config.fw.options import TRIAL_SECONDS, option
from quorate.config.fw.rules import REFERENCE, ipset_references
from quorate.firewall import files
from quorate.firewall.sdn_sets import named_sets, read_sets, sets_in
from quorate.node.host import Host
from quorate.tasks.caller_warnings import warn_caller

Kind = Literal["alias", "ipset", "group"]
OnLockout = Literal["defer", "refuse", "try"]


class EditError(QuorateError):
    """The change was refused, and nothing was written."""


class LockoutError(EditError):
    """The change would block the connection over which it was requested."""


@dataclass(frozen=True, slots=True)
class Author:
    """``client_ip``: empty for a local command. ``on_lockout``: how to treat a change that blocks it."""

    client_ip: str = ""
    on_lockout: OnLockout = "defer"
    joins_trial: bool = False
    """Make the change although the rollback of another one may undo it."""


class _Lockout(NamedTuple):
    connection: files.Connection
    rule: str


def level_of(path: str) -> Level:
    if path.startswith(VNET_DIRECTORY):
        return Level.VNET
    return Level.CLUSTER if path == CLUSTER_FILE else Level.HOST if path.startswith("nodes/") else Level.GUEST


def read_file(host: Host, path: str) -> tuple[FirewallFile, FirewallFile]:
    """Return a file and the cluster's, which may be the same. Raises CfsError."""
    cluster = parse_firewall(files.read_text(host.cfs, CLUSTER_FILE), Level.CLUSTER, sdn=_sdn_sets(host))
    if path == CLUSTER_FILE:
        return cluster, cluster
    return parse_firewall(files.read_text(host.cfs, path), level_of(path), cluster), cluster


@contextmanager
def changing(host: Host, path: str, author: Author) -> Iterator[tuple[FirewallFile, FirewallFile]]:
    """Yield what `read_file` returns, and write the file back. Raises EditError, CfsError."""
    with files.lock(host.cfs, path) as held:
        files.roll_back_if_expired(host.cfs, path)
        trial = files.read_trial(host.cfs, path)
        if trial is not None and not (author.joins_trial or _is_deferred_for(host, trial, author)):
            raise EditError(
                f"another change of {path} is on trial for {trial.expires - host.clock.now():.0f} more s, and"
                " its rollback would undo this one: confirm or revert it, or add this one to it with 'force'"
            )
        previous = files.read_text(host.cfs, path)
        file, cluster = read_file(host, path)
        names = _names(file)
        yield file, cluster
        _prune_deleted_ipsets(host, file, cluster)
        _prune_deleted_groups(host, file)
        text = format_firewall(file)
        changed = parse_firewall(text, file.level, cluster)
        _refuse_new_faults(path, file, changed)
        _refuse_excess(path, previous, changed, cluster)
        if changed.level is not Level.VNET:
            _refuse_sets_unknown_to_members(host, named_sets(text) - named_sets(previous))
        _refuse_without_effect(path, file, changed, changed if path == CLUSTER_FILE else cluster)
        if path == CLUSTER_FILE and names - _names(changed):
            _check_dependents(host, parse_firewall(previous, Level.CLUSTER, cluster), changed)
        if changed.level is not Level.GUEST:
            _require_nft(changed if path == CLUSTER_FILE else cluster)
        affects_node = changed.level in (Level.CLUSTER, Level.HOST)
        blocked = _find_lockout(host, path, text, author) if affects_node else None
        held.remaining()
        if blocked is not None:
            _begin_trial(host, path, previous, blocked, author, trial)
        files.write_text(host.cfs, path, text)
        if blocked is None and trial is not None and _is_deferred_for(host, trial, author):
            files.confirm_trial(host.cfs, path)


def rename(host: Host, path: str, kind: Kind, old: str, new: str, author: Author) -> None:
    """Rename an alias, IP set or group, and all references to it. Raises EditError, CfsError.

    Both names exist while the other files are changed, so that no rule is without effect in between.
    """
    old, key = old.lower(), new.lower()
    if path == CLUSTER_FILE and files.read_trial(host.cfs, path) is not None:
        raise EditError("confirm or revert the change that is on trial before renaming anything")
    dependents = [] if path != CLUSTER_FILE else files.dependent_files(host.cfs)
    dependents = [other for other in dependents if old in files.read_text(host.cfs, other).lower()]
    for other in dependents:
        if key in _table(read_file(host, other)[0], kind):
            raise EditError(f"'{new}' is already defined in {other}, which refers to '{old}'")
    if dependents:
        with changing(host, path, author) as (file, _):
            _copy(file, kind, old, new)
        for other in dependents:
            with changing(host, other, Author()) as (file, _):
                _replace_references(file, kind, old, new, is_own=False)
    with changing(host, path, author) as (file, _):
        _copy(file, kind, old, new)
        del _table(file, kind)[old]
        _replace_references(file, kind, old, new, is_own=True)


def _sdn_sets(host: Host) -> tuple[SdnSet, ...]:
    """With a damaged SDN file, the rules that use its sets are faulty, and can still be removed."""
    try:
        return read_sets(host.cfs)
    except CfsError:
        return ()


def _table(file: FirewallFile, kind: Kind) -> dict[str, Any]:
    return file.aliases if kind == "alias" else file.ipsets if kind == "ipset" else file.groups


def _copy(file: FirewallFile, kind: Kind, old: str, new: str) -> None:
    table = _table(file, kind)
    if old not in table:
        raise EditError(f"'{old}' was removed meanwhile")
    table[new.lower()] = replace(table[old], name=new) if kind == "alias" else table[old]


def _replace_references(file: FirewallFile, kind: Kind, old: str, new: str, *, is_own: bool) -> None:
    def renamed(text: str) -> str:
        match = REFERENCE.fullmatch(text)
        if (
            match is None
            or match[2] == "sdn"
            or match[3].lower() != old
            or bool(match[1]) != (kind == "ipset")
        ):
            return text
        means_guest = file.level is Level.GUEST and match[2] != "dc" and (is_own or old in _table(file, kind))
        return text[: match.start(3)] + new if means_guest == (is_own and file.level is Level.GUEST) else text

    for rule in (rule for rules in (file.rules, *file.groups.values()) for rule in rules.rules):
        if kind != "group":
            rule.fields |= {
                key: renamed(rule.fields[key]) for key in ("source", "dest") if key in rule.fields
            }
        elif rule.fields["type"] == "group" and rule.fields["action"].lower() == old:
            rule.fields["action"] = new
    for entry in (entry for ipset in file.ipsets.values() for entry in ipset.entries if kind == "alias"):
        entry.cidr = renamed(entry.cidr)


def _names(file: FirewallFile) -> set[tuple[Kind, str]]:
    return {(kind, name) for kind in get_args(Kind) for name in _table(file, kind)}


def _prune_deleted_ipsets(host: Host, file: FirewallFile, cluster: FirewallFile) -> None:
    """Remove the sections of deleted IP sets that no blocking rule needs."""
    if not (deleted := file.ipsets.keys() - file.live_ipsets.keys()):
        return
    needed = _blocking_ipsets(file)
    if file.level is Level.GUEST:
        needed -= cluster.ipsets.keys()  # the name now means the cluster's set
    else:
        for path in files.dependent_files(host.cfs):
            text = files.read_text(host.cfs, path)
            if any(name in text.lower() for name in deleted - needed):
                needed |= _blocking_ipsets(parse_firewall(text, level_of(path), cluster))
    for name in deleted - needed:
        del file.ipsets[name]


def _prune_deleted_groups(host: Host, cluster: FirewallFile) -> None:
    """Remove the sections of deleted security groups that no enabled rule names."""
    unused = cluster.groups.keys() - cluster.live_groups.keys() - _applied_groups(cluster)
    for path in files.dependent_files(host.cfs) if unused else ():
        text = files.read_text(host.cfs, path)
        if any(name in text.lower() for name in unused):
            unused -= _applied_groups(parse_firewall(text, level_of(path), cluster))
    for name in unused:
        del cluster.groups[name]


def _applied_groups(file: FirewallFile) -> set[str]:
    enabled = (rule.fields for rule in file.rules.rules if rule.enable)
    return {fields["action"].lower() for fields in enabled if fields["type"] == "group"}


def _blocking_ipsets(file: FirewallFile) -> set[str]:
    rules = (rule for rules in (file.rules, *file.groups.values()) for rule in rules.rules)
    blocking = (rule for rule in rules if rule.enable and rule.fields["action"] != "ACCEPT")
    return {name.lower() for rule in blocking for _, _, name in ipset_references(rule)}


def _refuse_new_faults(path: str, before: FirewallFile, after: FirewallFile) -> None:
    old, new = (Counter(p.cause for p in file.problems if p.widens) for file in (before, after))
    for cause in new - old:
        raise EditError(f"the change would leave a blocking rule or an IP set in {path} faulty: {cause}")


def _refuse_excess(path: str, previous: str, after: FirewallFile, cluster: FirewallFile) -> None:
    """A file that is too large already can still be changed, but gets no further rule."""
    from quorate.firewall.compiler.guest_compiler import MAX_RULES
    from quorate.firewall.compiler.limits import MAX_HOST_RULES, excess_text, first_excess

    limit = MAX_RULES if after.level in (Level.GUEST, Level.VNET) else MAX_HOST_RULES
    if first_excess(after, limit) is None:
        return
    before = parse_firewall(previous, after.level, cluster)
    old, new = (
        sum(rule.enable for rules in (file.rules, *file.groups.values()) for rule in rules.rules)
        for file in (before, after)
    )
    if new > old or first_excess(before, limit) is None:
        raise EditError(f"{path} would compile to {excess_text(limit)}")


def _refuse_without_effect(
    path: str, before: FirewallFile, after: FirewallFile, cluster: FirewallFile
) -> None:
    """Nodes keep the last valid version of a faulty file, so only repairs and disabling are accepted."""
    old, new = ([problem for problem in file.problems if problem.widens] for file in (before, after))
    if new and len(new) >= len(old) and option(cluster, "enable") and after.options.get("enable") != 0:
        raise EditError(
            f"the change would have no effect until /etc/pve/{path} (line {min(old).line}) is corrected:"
            f" {shown(min(old).cause)}"
        )


def _refuse_sets_unknown_to_members(host: Host, added: set[str]) -> None:
    """For release 0.5 such a rule is faulty, and a blocking one holds back all later changes of its file."""
    if added and (older := nodes_without_sdn(host.cfs)):
        raise EditError(
            f"node '{older[0]}' runs an older version of quorate, which cannot apply a rule with"
            f" '+sdn/{min(added)}': update it first, or name the addresses in the rule"
        )


def _check_dependents(host: Host, before: FirewallFile, after: FirewallFile) -> None:
    removed = re.compile("|".join(name for _, name in _names(before) - _names(after)), re.IGNORECASE)
    for path in files.dependent_files(host.cfs):
        if removed.search(text := files.read_text(host.cfs, path)):
            _refuse_new_faults(path, *(parse_firewall(text, level_of(path), c) for c in (before, after)))


def _require_nft(cluster: FirewallFile) -> None:
    if option(cluster, "enable") and shutil.which("nft", path=COMMAND_PATH) is None:
        raise EditError("the firewall needs the program 'nft': install the package 'nftables' on all nodes")


def _is_deferred_for(host: Host, trial: files.Trial, author: Author) -> bool:
    if trial.deferred_for is None:
        return False
    from quorate.firewall.lockout import caller_connection

    connection = caller_connection(host, author.client_ip)
    return connection is not None and connection.source == trial.deferred_for.source


def _find_lockout(host: Host, path: str, text: str, author: Author) -> _Lockout | None:
    """Return how the file's new text would block the author, unless the applied files already do."""
    applied = {each: files.current_text(host.cfs, each) for each in (CLUSTER_FILE, host_file(host.node))}
    before, after = (
        (texts[CLUSTER_FILE], texts[host_file(host.node)]) for texts in (applied, applied | {path: text})
    )
    if not option(parse_firewall(after[0], Level.CLUSTER), "enable"):
        return None
    from quorate.firewall import environment, lockout
    from quorate.firewall.compiler import simulator

    if (connection := lockout.caller_connection(host, author.client_ip)) is None:
        return None
    facts = environment.collect(host)
    sdn = sets_in(host.cfs, *before, *after)
    outcome = lockout.check_texts(*after, facts, connection, sdn)
    if outcome.action == "ACCEPT" or lockout.check_texts(*before, facts, connection, sdn).action != "ACCEPT":
        return None
    return _Lockout(connection, simulator.describe(outcome.origin))


def _begin_trial(
    host: Host, path: str, previous: str, blocked: _Lockout, author: Author, pending: files.Trial | None
) -> None:
    """Raises LockoutError if the author wants that, but not in the middle of a deferred change."""
    connection = blocked.connection
    problem = (
        f"the change would block your connections from {connection.source} to port {connection.port} of"
        f" node '{host.node}' ({blocked.rule})."
    )
    if author.on_lockout == "refuse" and pending is None:
        raise LockoutError(
            f"{problem} Allow them first, for example in the IP set 'management'. With 'force' the change is"
            f" made, and expires after {TRIAL_SECONDS} s unless it is confirmed"
        )
    if author.on_lockout == "try" or (pending is not None and pending.deferred_for is None):
        files.begin_trial(host.cfs, path, previous)
        return
    files.begin_trial(host.cfs, path, previous, connection)
    warn_caller(
        f"{problem} It is stored, but applies only once you allow them, for example in the IP set"
        f" 'management'. It is rolled back after {TRIAL_SECONDS} s without a further change of {path}"
    )
