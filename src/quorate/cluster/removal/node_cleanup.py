"""After a node's removal, delete references to it and rotate the secrets that it knows."""

from __future__ import annotations

import os
import shutil
from collections.abc import Mapping
from typing import Final

from quorate.access import rotation
from quorate.base.errors import ClusterError
from quorate.base.process.commands import CommandError
from quorate.base.undo import UndoList, taken_back
from quorate.ceph.node_changes import removal_notice
from quorate.cfs.client import CfsError
from quorate.cfs.guest_records import table as guest_records
from quorate.cfs.log import record
from quorate.cluster import conffile, ha_nodes
from quorate.cluster.ha_guard import ha_disarmed
from quorate.cluster.keys import certificates as certs, ssh
from quorate.cluster.membership import stranded_text, votes_around_removal
from quorate.cluster.quorum import require_quorum
from quorate.cluster.remote import Remote
from quorate.cluster.removal import node_references
from quorate.cluster.removal.node_references import Trace
from quorate.cluster.removal.reference_files import change_files, read_files
from quorate.cluster.votes import plan_removal
from quorate.corosync.conf import node_links
from quorate.corosync.conf_edit import find_node, remove_node
from quorate.node.host import Host

KEY_BYTES: Final = 256
"""The key size that corosync-keygen uses."""
SHARED_KEY: Final = "priv/corosync-authkey.new"
"""Holds the new key while it is distributed to the members."""
MEMBER_SECONDS: Final = 60.0


def plan(host: Host, node: str) -> dict[str, object]:
    """Preview a node's removal: votes, guests and references to it.

    Raises ClusterError, CfsError.
    """
    conf = conffile.read(host)
    node = find_node(conf, node) or node
    guests = sorted(vmid for vmid, guest in host.cfs.guests().items() if guest.node == node)
    result: dict[str, object] = {
        "node": node,
        "member": node in conf.nodes,
        "guests": guests,
        "traces": [
            {"file": each.path, "line": each.line, "text": each.text, "cleaned": each.cleaned}
            for each in find(host, node)
        ],
        "directory": host.cfs.exists(f"nodes/{node}"),
    }
    if node in conf.nodes:
        votes, after = votes_around_removal(host, conf, remove_node(conf, node))
        planned = plan_removal(votes, after, node)
        result |= {"votes": after.present, "expected": after.expected, "needed": after.needed}
        ceph_refusal, ceph_warnings = removal_notice(host, node, online=votes.nodes[node].online)
        result["warnings"] = [*planned.warnings, *ceph_warnings]
        refusal = planned.refusal or ha_nodes.removal_refusal(host, node, online=votes.nodes[node].online)
        if (refusal := refusal or ceph_refusal) is not None:
            result["refusal"] = refusal
        if node == host.node:
            result["refusal"] = "a node can't remove itself. Run the command on another one"
    return result


def find(host: Host, node: str) -> list[Trace]:
    """List the lines that refer to the node. Raises CfsError."""
    return node_references.find(read_files(host), node, _addresses(host, node))


def was_member(host: Host, node: str) -> bool:
    """Return whether a removed node's directory or any reference to it remains. Raises CfsError."""
    return host.cfs.exists(f"nodes/{node}") or bool(find(host, node))


def revoke_access(host: Host, node: str) -> None:
    """Revoke a removed node's SSH key, with which it could fetch the new secrets. Raises CfsError."""
    change_files(
        host,
        lambda path, text: (
            node_references.clean(path, text, node) if path == node_references.AUTHORIZED_KEYS else text
        ),
    )


def clean_up(host: Host, node: str) -> list[Trace]:
    """Delete references to the node where safe, and its directory unless it has guests.

    Return the references that need manual cleanup. Raises ClusterError, CfsError.
    """
    if (member := find_node(conffile.read(host), node)) is not None:
        raise ClusterError(f"'{member}' is a member: run 'pvecm delnode {member}' first")
    require_quorum(host)
    addresses = _addresses(host, node)
    ha_nodes.forget_node(host, node)
    guest_records.forget_nodes(host.cfs, lambda name: name == node)
    change_files(host, lambda path, text: node_references.clean(path, text, node, addresses))
    if guests := [vmid for vmid, guest in host.cfs.guests().items() if guest.node == node]:
        host.out.warning(f"'{host.cfs.root}/nodes/{node}' stays: {stranded_text(node, sorted(guests))}")
    elif host.cfs.exists(f"nodes/{node}"):
        shutil.rmtree(host.cfs.root / "nodes" / node)
    record(host.settings, f"cleaned up after node {node}")
    return node_references.find(read_files(host), node, addresses)


def renew_secrets(host: Host) -> None:
    """Rotate the Corosync, ticket and certificate keys to lock out former members. Raises ClusterError.

    All members must be online: an offline one would keep the old key and could not rejoin.
    """
    require_quorum(host)
    others = _members(host)
    host.out.line("new key for Corosync")
    with ha_disarmed(host):
        _renew_corosync_key(host, others)
    host.out.line("new keys for logins: everybody has to log in again")
    rotation.replace_now(host.settings)
    host.cfs.write(certs.WWW_KEY, certs.new_key(certs.KEY_BITS))
    host.out.line("new CA, and certificates for all nodes")
    host.cfs.remove(certs.CA_CERTIFICATE)
    host.cfs.remove(certs.CA_KEY)
    certs.ensure_ca(host)
    command = "pvecm updatecerts --force && systemctl reload-or-restart pveproxy pvedaemon"
    _on_all(host, others, command)
    record(host.settings, "renewed the cluster's secrets")


def _renew_corosync_key(host: Host, others: Mapping[str, str]) -> None:
    """Distribute a new key, then reload Corosync cluster-wide; on failure, restore the old key."""
    path = host.settings.corosync_authkey
    before = path.read_bytes()

    def hand_out(key: bytes) -> None:
        host.cfs.write(SHARED_KEY, key, mode=0o600)
        _on_all(host, others, f"install -m 0400 {host.cfs.root / SHARED_KEY} {path}")

    undo = UndoList()
    undo.add(
        "give all nodes the old key again",
        lambda: hand_out(before),
        by_hand=f"make '{path}' the same on all nodes before Corosync restarts on one of them",
    )
    try:
        with taken_back(undo, host.out.line, "Corosync's new key"):
            hand_out(os.urandom(KEY_BYTES))
            host.run(["corosync-cfgtool", "-R"])
    finally:
        host.cfs.remove(SHARED_KEY)


def _on_all(host: Host, others: Mapping[str, str], command: str) -> None:
    """Run the command on all nodes, then raise ClusterError listing any failures."""
    failures = []
    for node, address in {host.node: "", **others}.items():
        argv = ["sh", "-c", command] if not address else Remote(host, node, address).argv(command)
        try:
            host.run(argv, timeout=MEMBER_SECONDS)
        except CommandError as err:
            failures.append(f"{node}: {err.reason}{f' ({err.stderr.strip()})' if err.stderr.strip() else ''}")
    if failures:
        raise ClusterError("\n".join([f"'{command}' failed:", *failures]))


def _members(host: Host) -> dict[str, str]:
    """The other nodes and their addresses; raises ClusterError unless all are online."""
    members = host.cfs.members().nodes
    names = [name for name in conffile.read(host).nodes if name != host.node]
    offline = [name for name in names if name not in members or not members[name].online]
    if offline:
        raise ClusterError(
            f"the secrets are not renewed: {', '.join(offline)} would not get the new ones. Start"
            f" {'it' if len(offline) == 1 else 'them'}, or remove what will not come back"
        )
    return {name: members[name].ip or name for name in names}


def _addresses(host: Host, node: str) -> list[str]:
    """Return the node's known current or former addresses."""
    conf = conffile.read(host)
    member = host.cfs.members().nodes.get(node)
    found = [*node_links(conf.nodes.get(node, {})).values(), *([member.ip] if member and member.ip else [])]
    try:
        key = host.cfs.read(f"nodes/{node}/ssh_known_hosts").decode(errors="replace")
        found += ssh.addresses_with_key(
            host.cfs.read(node_references.KNOWN_HOSTS).decode(errors="replace"), key
        )
    except (FileNotFoundError, CfsError):
        pass
    return [*dict.fromkeys(found)]
