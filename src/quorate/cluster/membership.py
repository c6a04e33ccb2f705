"""The cluster's side of joining and leaving: add, remove, join information (pvecm 3.7, 3.8, 4.1)."""

from __future__ import annotations

import shlex
import syslog
from collections.abc import Iterable
from contextlib import nullcontext
from dataclasses import field
from typing import Any, Final

from quorate.base import findings
from quorate.base.dataclass import dataclass
from quorate.base.errors import ClusterError
from quorate.base.process.commands import CommandError
from quorate.base.settings import JOIN_API_VERSION
from quorate.base.undo import UndoList, taken_back
from quorate.base.waiting import wait_until
from quorate.ceph.node_changes import removal_notice
from quorate.cfs.errors import CfsError
from quorate.cfs.limits import file_count
from quorate.cfs.listings import Members
from quorate.cfs.log import record
from quorate.cluster import conffile, ha_guard, ha_nodes
from quorate.cluster.joining.node_entry import namesake_text
from quorate.cluster.joining.older_joiner import refuse_if_too_old
from quorate.cluster.keys import nodefiles, ssh
from quorate.cluster.newer_conf import removed_text
from quorate.cluster.quorum import require_quorum
from quorate.cluster.quorum_device import qdevice, qdevice_update
from quorate.cluster.remote import Remote
from quorate.cluster.removal.lockout import locking_out
from quorate.cluster.votes import Plan, Votes, count, plan_addition, plan_removal
from quorate.config.availability.timing_budget import planned_stall, warning_for
from quorate.corosync.conf import CorosyncConf, Section, node_links, text_of
from quorate.corosync.conf_changes import node_votes
from quorate.corosync.conf_edit import NewNode, add_node, find_node, remove_node
from quorate.corosync.conf_verify import verify
from quorate.node.host import Host
from quorate.node.locks import config_change_lock

OLDEST_JOINER: Final = JOIN_API_VERSION - 1
TAKE_BACK_QUORUM_SECONDS: Final = 10.0
"""After lowering the expected votes; the file system follows within a second."""
LOWERING_SECONDS: Final = 15.0
LOWERED_SECONDS: Final = 2.0
"""Once quorum has held this long, the reload can no longer drop it."""
LEAVING_SECONDS: Final = 10.0
_POLL_SECONDS: Final = 0.2
NOT_CLUSTERED: Final = "node is not in a cluster, no join info available!"


class NotClusteredError(ClusterError):
    """There is no cluster to give information about (HTTP 424)."""


class RefusedError(ClusterError):
    """A request was refused for several reasons; ``errors`` names them all for the joining node to show."""

    def __init__(self, text: str, errors: dict[str, str]) -> None:
        super().__init__(text)
        self.errors = errors


@dataclass(frozen=True, slots=True)
class Admission:
    """What a node needs to become a member. The key is secret: ``repr`` leaves it out."""

    authkey: bytes = field(repr=False)
    conf: bytes
    warnings: list[str]


def add(host: Host, new: NewNode) -> Admission:
    """Enter a node into the configuration; raises ClusterError or RefusedError, then nothing has changed."""
    if new.api_version < OLDEST_JOINER:
        raise ClusterError(
            f"error: unsupported old API version on joining node ({new.api_version}), cluster node has"
            f" {JOIN_API_VERSION} and supports >= {OLDEST_JOINER}. Please upgrade node before joining"
        )
    require_quorum(host)
    with config_change_lock(host) as held:
        refuse_if_too_old(host.cfs, new)
        conf = conffile.read(host)
        found = verify(conf, host.lookup)
        if findings.errors(found):
            raise RefusedError("invalid corosync.conf", findings.numbered(found))
        addition = add_node(conf, new, host.lookup)
        problems = findings.errors(addition.reports)
        if addition.conf is None:
            more = findings.numbered(addition.reports) if len(problems) > 1 else {}
            raise RefusedError(problems[0], more)
        found += [each for each in addition.reports if each not in found]
        members = host.cfs.members()
        if addition.overwrites:
            _refuse_if_online(host, members, new.name, conf.nodes[new.name], addition.entry)
            host.out.line(f"forcing overwrite of configured node '{new.name}'")
        else:
            votes, after = (count(each, members, host.node) for each in (conf, addition.conf))
            plan = plan_addition(votes, after, new.name)
            if not after.enough:
                ha_guard.disarm_until_quorate(host)
            found += [findings.warning("VOTES", text) for text in plan.warnings]
        if slow := warning_for(planned_stall(addition.conf, file_count(host.cfs.root))):
            found.append(findings.warning("TIMING", slow))
        authkey = host.settings.corosync_authkey.read_bytes()
        nodefiles.make_directories(host, new.name)
        try:
            ssh.merge_shared_keys(host)
        except (CfsError, OSError) as e:
            host.out.error(f"unable to merge SSH keys - {e}")
        if held is not None:
            held.remaining()
        if addition.conf.nodes != conf.nodes:
            record(host.settings, f"adding node {new.name} to cluster", priority=syslog.LOG_NOTICE)
            conffile.activate(host, addition.conf)
        # Otherwise a joining node is only refetching the config. A new version with the same content would
        # make the config of any concurrently joining node stale.
        return Admission(authkey, host.cfs.read(conffile.CONF), findings.warnings(found))


def remove(
    host: Host,
    name_or_address: str,
    *,
    take_back: bool = False,
    keep_secrets: bool = False,
    force: bool = False,
) -> None:
    """Remove a node from the configuration (pvecm 4.1), and lock it out; see `removal.lockout`.

    A node whose join failed requests ``take_back``: if it is offline and all other configured nodes are
    online, expected votes are lowered first. Otherwise a one-node cluster would stay without quorum after a
    failed join. Corosync counts a new entry one second after it is written, so quorum may be lost during the
    rollback and is then regained. ``force``: see `ha_nodes.plan_fewer_votes`.
    """
    if not take_back:
        _remove_member(host, name_or_address, keep_secrets=keep_secrets, force=force)
        return
    try:
        _remove(host, name_or_address, take_back=True)
    except (ClusterError, CfsError):
        if host.cfs.quorate():
            raise
        _remove(host, name_or_address, take_back=True)


def _remove_member(host: Host, name_or_address: str, *, keep_secrets: bool, force: bool) -> None:
    """Remove a node without stopping managed guests, or leaving them behind."""
    conffile.require_no_update(host)
    name = find_node(conffile.read(host), name_or_address) if host.cfs.quorate() else None
    if name is None or name == host.node:
        _remove(host, name_or_address, take_back=False)  # reports why it is refused
        return
    member = host.cfs.members().nodes.get(name)
    online = member is not None and member.online
    if (refusal := ha_nodes.removal_refusal(host, name, online=online)) is not None:
        raise ClusterError(refusal)
    refusal, warnings = removal_notice(host, name, online=online)
    if refusal is not None:
        raise ClusterError(refusal)
    conf = conffile.read(host)
    changed = remove_node(conf, name)
    votes, _ = votes_around_removal(host, conf, changed)
    plan = ha_nodes.plan_fewer_votes(host, conf, changed, votes, force=force)
    if plan.refusal is not None:
        raise ClusterError(f"cannot remove '{name}': {plan.refusal}")
    for text in (*warnings, *plan.warnings):
        host.out.warning(text)
    if vmids := sorted(vmid for vmid, guest in host.cfs.guests().items() if guest.node == name):
        host.out.warning(stranded_text(name, vmids))
    with ha_nodes.removing(host, name, (member and member.ip) or name) if online else nullcontext():
        with locking_out(host, name, keep_secrets=keep_secrets):
            _remove(host, name, take_back=False)
        try:
            ha_nodes.forget_node(host, name)
        except CfsError as e:
            host.out.warning(f"{e}\nHA's files still name '{name}': run 'pvecm delnode {name} --cleanup'")


def _remove(host: Host, name_or_address: str, *, take_back: bool) -> None:
    if name_or_address == host.node:
        raise ClusterError("Cannot delete myself from cluster!")
    if take_back and not host.cfs.quorate():
        _regain_quorum(host, name_or_address)
    require_quorum(host)
    with config_change_lock(host) as held:
        conf = conffile.read(host)
        name = find_node(conf, name_or_address)
        if name is None:
            raise ClusterError(f"Node/IP: {name_or_address} is not a known host of the cluster.")
        if name == host.node:
            raise ClusterError("Cannot delete myself from cluster!")
        changed = remove_node(conf, name)
        member = host.cfs.members().nodes.get(name)
        address = (member and member.ip) or name
        votes, after = votes_around_removal(host, conf, changed)
        plan = Plan() if take_back else plan_removal(votes, after, name)
        if plan.refusal is not None:
            raise ClusterError(plan.refusal)
        for text in plan.warnings:
            host.out.warning(text)
        record(host.settings, f"deleting node {name} from cluster", priority=syslog.LOG_NOTICE)
        undo = UndoList()
        with taken_back(undo, host.out.line, "The removal"):
            if votes.device and votes.nodes[name].online and not take_back:
                undo.add(
                    f"start the QDevice's daemon on '{name}'",
                    lambda: qdevice_update.update(host),
                    by_hand="run 'pvecm qdevice update'",
                )
                qdevice_update.take_off(host, name)
            if held is not None:
                held.remaining()
            written = conffile.activate(host, changed)
        if take_back:
            nodefiles.remove_empty_directories(host, name)
    # Without the lock: its Corosync held votes up to here, and a lock cannot be released without quorum.
    lowered = not after.enough
    if votes.nodes[name].online or lowered:
        conffile.wait_for_reload(host, written.config_version or 0)
    if lowered:
        _wait_for_lowered_votes(host)
    _end_corosync(host, text_of(conf.nodes[name], "nodeid"))
    if votes.nodes[name].online:
        _keep_ended(host, name, address, written.config_version or 0)
    if votes.device and not lowered:
        qdevice_update.count_without(host, after.expected)


def stranded_text(node: str, vmids: Iterable[int]) -> str:
    """Say how the guests of a node that is removed get another one."""
    return (
        f"'{node}' has guests: {', '.join(map(str, vmids))}. Once it is off, 'pvecm node recover {node}'"
        " moves those that have shared disks, a replica or a backup to other nodes"
    )


def votes_around_removal(host: Host, conf: CorosyncConf, changed: CorosyncConf) -> tuple[Votes, Votes]:
    """Return the votes before and after a node's removal."""
    members = host.cfs.members()
    device_online = "device" not in conf.quorum or qdevice.gives_vote(host)
    before, after = (count(each, members, host.node, device_online=device_online) for each in (conf, changed))
    return before, after


def _refuse_if_online(host: Host, members: Members, name: str, present: Section, entry: Section) -> None:
    """Keep a machine with the same name from taking over an online member's entry."""
    member = members.nodes.get(name)
    online = name == host.node or (member is not None and member.online)
    if online and node_links(present) != node_links(entry):
        raise ClusterError(namesake_text(name, member.ip if member is not None else None))


def _wait_for_lowered_votes(host: Host) -> None:
    """Wait for stable quorum, so that the next command does not fail.

    After `pvecm expected`, a reload briefly drops quorum (`corosync.expected_votes`).
    """
    end = host.clock.monotonic() + LOWERING_SECONDS
    quorate_since = None
    while (now := host.clock.monotonic()) < end:
        if not host.cfs.quorate():
            quorate_since = None
        elif quorate_since is None:
            quorate_since = now
        elif now - quorate_since >= LOWERED_SECONDS:
            return
        host.clock.sleep(_POLL_SECONDS)
    host.out.warning("no quorum any more: run 'pvecm expected' with the votes that 'pvecm status' shows")


def _end_corosync(host: Host, nodeid: str | None) -> None:
    """Kill Corosync on a removed node, which would otherwise keep trying to rejoin.

    The request travels over the cluster network, so the node must be gone before the key is rotated.
    """
    if nodeid is None:
        return
    try:
        host.run(["corosync-cfgtool", "-k", nodeid], check=False, echo=True)
        end = host.clock.monotonic() + LEAVING_SECONDS
        status = ["corosync-cmapctl", "-g", f"runtime.members.{nodeid}.status"]
        while "joined" in host.run(status, check=False).stdout and host.clock.monotonic() < end:
            host.clock.sleep(_POLL_SECONDS)
    except CommandError as e:
        host.out.error(str(e))


def _keep_ended(host: Host, node: str, address: str, version: int) -> None:
    """Stop the removed node's Corosync unit, and log the reason there for `pvecm status`.

    Otherwise systemd restarts it, and the node may no longer have access to ask the members about its
    removal.
    """
    fields = ["OBJECT_SYSTEMD_UNIT=corosync.service", "SYSLOG_IDENTIFIER=pvecm"]
    entry = shlex.join(["printf", r"%s\n", *fields, f"MESSAGE={removed_text(node, version)}"])
    command = f"systemctl stop corosync && {{ {entry} | logger --journald || true; }}"
    try:
        Remote(host, node, address).run(command, timeout=LEAVING_SECONDS)
    except CommandError as e:
        host.out.warning(f"unable to stop corosync on '{node}': {e}\nRun there 'systemctl stop corosync'")


def nodes(host: Host) -> list[dict[str, Any]]:
    """Every node section with ``name`` and ``node``, whatever the file has; empty without a cluster."""
    return [{**section, "name": name, "node": name} for name, section in conffile.read(host).nodes.items()]


def totem(host: Host) -> dict[str, Any] | None:
    """The totem section; None without a cluster."""
    conf = conffile.read(host)
    return dict(conf.totem) if conf.main else None


def join_info(host: Host, preferred: str | None = None) -> dict[str, Any]:
    """What a node that wants to join needs to know (pvecm 3.8); raises ClusterError."""
    preferred = preferred or host.node
    conf = conffile.read(host)
    if not conf.nodes:
        raise NotClusteredError(NOT_CLUSTERED)
    if preferred not in conf.nodes:
        raise ClusterError(f"unknown node '{preferred}'")
    nodelist = [
        {**section, "name": name, "pve_addr": host.node_ip(name), "pve_fp": node_fingerprint(host, name)}
        for name, section in conf.nodes.items()
    ]
    return {
        "nodelist": nodelist,
        "preferred_node": preferred,
        "totem": dict(conf.totem),
        "config_digest": conf.digest,
    }


def node_fingerprint(host: Host, node: str) -> str:
    """Fingerprint of the certificate that the node's API shows; raises ClusterError."""
    from quorate.cluster.keys.certificates import fingerprint

    for path in (f"nodes/{node}/pveproxy-ssl.pem", f"nodes/{node}/pve-ssl.pem"):
        try:
            return fingerprint(host.cfs.read(path))
        except FileNotFoundError:
            continue
        except (ValueError, CfsError) as e:
            raise ClusterError(f"unable to get fingerprint from certificate '{path}' - {e}") from e
    raise ClusterError(
        f"unable to get fingerprint of node '{node}' - it has no certificate yet"
        f" (run 'pvecm updatecerts' on it)"
    )


def may_regain_quorum(conf: CorosyncConf, online: set[str], leaving: str) -> bool:
    """Whether the partition may lower its expected votes to let ``leaving`` go: all the others are in it,
    so no other partition can exist."""
    others = set(conf.nodes) - {leaving}
    return leaving in conf.nodes and leaving not in online and bool(others) and others <= online


def _regain_quorum(host: Host, leaving: str) -> None:
    conf = conffile.read(host)
    online = {name for name, member in host.cfs.members().nodes.items() if member.online}
    # The own entry may be missing for a moment after a reload; this node is certainly here.
    if not may_regain_quorum(conf, online | {host.node}, leaving):
        raise ClusterError(
            f"cluster not ready - no quorum? (not all members but '{leaving}' are online, so its entry"
            f" cannot be taken back safely)"
        )
    others = [section for name, section in conf.nodes.items() if name != leaving]
    votes = sum(map(node_votes, others))
    host.run(["corosync-quorumtool", "-e", str(max(votes, 1))])
    wait_until(host.cfs.quorate, TAKE_BACK_QUORUM_SECONDS, _POLL_SECONDS, host.clock)
