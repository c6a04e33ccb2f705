"""Replaces Corosync's key in a running cluster. Raises ClusterError or CommandError.

The key travels through SSH: whoever has the old one can read what goes through /etc/pve. The members only run
shell commands, so they may have any version.
"""

from __future__ import annotations

import os
import shlex
from collections.abc import Mapping
from functools import partial
from pathlib import Path
from typing import Final

from quorate.base.durable import write_file
from quorate.base.errors import ClusterError
from quorate.base.process.commands import CommandError
from quorate.base.undo import UndoList, taken_back
from quorate.cluster.remote import Remote, connect_within
from quorate.node.host import Host

KEY_BYTES: Final = 256
"""The key size that corosync-keygen uses."""
MEMBER_SECONDS: Final = 20.0
_RELOAD: Final = ("corosync-cfgtool", "-R")


def stage_key(host: Host, others: Mapping[str, str]) -> None:
    """Put a new key beside the present one on all nodes. ``others``: their addresses by name."""
    path, new, old = _paths(host)
    write_file(new, os.urandom(KEY_BYTES), mode=0o400)
    keep = f"rm -f {old} && cp -p {path} {old}"
    _run(host, host.node, ["sh", "-c", keep])
    receive = f"umask 277 && rm -f {new} && cat > {new} && test $(wc -c < {new}) = {KEY_BYTES}"
    for node, address in others.items():
        send = _argv(host, node, address, f"{receive} && {keep} && sync {new} {old}")
        _run(host, node, ["sh", "-c", f"exec {shlex.join(send)} < {new}"])


def switch_key(host: Host, others: Mapping[str, str]) -> None:
    """Make all nodes use the staged key; after a failure, they have the old one again."""
    path, new, old = _paths(host)
    # This node is last: if it dies before its turn, it returns with the key that the cluster still uses.
    nodes = {**others, host.node: ""}

    def install(node: str, source: Path) -> None:
        command = f"cp -p {source} {path}.tmp && sync {path}.tmp && mv -f {path}.tmp {path}"
        _run(host, node, _argv(host, node, nodes[node], f"{command} && sync {path.parent}"))

    def reload_again() -> None:
        if reloading:
            host.run(_RELOAD)

    undo, reloading = UndoList(), False
    undo.add("reload Corosync", reload_again, by_hand=f"run '{shlex.join(_RELOAD)}'")
    with taken_back(undo, host.out.line, "Corosync's new key"):
        for node in nodes:
            undo.add(
                f"give '{node}' the old key again",
                partial(install, node, old),
                by_hand=f"copy '{path}' from this node to '{node}' before Corosync restarts there",
            )
            install(node, new)
        reloading = True
        host.run(_RELOAD)
    for node, address in nodes.items():
        host.run(_argv(host, node, address, f"rm -f {new} {old}"), timeout=MEMBER_SECONDS, check=False)


def _paths(host: Host) -> tuple[Path, Path, Path]:
    path = host.settings.corosync_authkey
    return path, path.with_suffix(".next"), path.with_suffix(".previous")


def _argv(host: Host, node: str, address: str, command: str) -> list[str]:
    return Remote(host, node, address, connect_within(10)).argv(command) if address else ["sh", "-c", command]


def _run(host: Host, node: str, argv: list[str]) -> None:
    try:
        host.run(argv, timeout=MEMBER_SECONDS)
    except CommandError as err:
        reason = err.stderr.strip() or err.reason
        raise ClusterError(f"unable to give '{node}' a key for Corosync: {reason}") from err
