"""Choose which member's corosync.conf the local Corosync should start with. Pure.

A node that was offline during a config change has a stale config and cannot join with it. If that config
lacks a new member, all other nodes re-form their membership every few seconds.
"""

from __future__ import annotations

import base64
import binascii
from collections.abc import Iterable
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.corosync.conf import ConfError, CorosyncConf, node_links, parse, text_of
from quorate.corosync.conf_changes import mark_of, undone_by

_MARK: Final = "-- corosync.conf of a member --"
MEMBER_COMMAND: Final = "; ".join(
    [
        f"echo '{_MARK}'",
        "sha256sum </etc/corosync/authkey",
        "stat -c %A /etc/pve/local",
        "base64 /etc/corosync/corosync.conf",
    ]
)
"""Run on a member over SSH; also works on the original's nodes. The host's copy is the active config."""


@dataclass(frozen=True, slots=True)
class MemberConf:
    """A member's answer. ``key``: digest of its Corosync key, which no two clusters share."""

    key: str
    quorate: bool
    text: bytes


@dataclass(frozen=True, slots=True)
class Choice:
    """``text``: the newer file to use, None to keep the present one."""

    text: bytes | None = None
    version: int = 0


KEEP: Final = Choice()


def parse_answer(output: str) -> MemberConf | None:
    """What MEMBER_COMMAND printed; None if the member is in no cluster or its file system is not there."""
    _, mark, answer = output.partition(f"{_MARK}\n")
    lines = answer.split("\n", 2)
    if not mark or len(lines) < 3:
        return None
    key, mode, encoded = lines
    try:
        text = base64.b64decode("".join(encoded.split()), validate=True)
    except (binascii.Error, ValueError):
        return None
    return MemberConf(key.partition(" ")[0], mode[2:3] == "w", text) if text.strip() else None


def choose(own: bytes, own_key: str, answers: Iterable[MemberConf]) -> Choice:
    """The newest file of this node's own cluster, if that is not ``own``."""
    present = _parse(own)
    newest: tuple[tuple[int, bool, bool], MemberConf] | None = None
    for answer in answers:
        conf = _parse(answer.text)
        if conf is None or answer.key != own_key or (present is not None and not _same(present, conf)):
            continue
        rank = conf.config_version or 0, answer.quorate, bool(undone_by(answer.text))
        if newest is None or rank > newest[0]:
            newest = rank, answer
    if newest is None:
        return KEEP
    (version, quorate, _), answer = newest
    own_version = (present.config_version or 0) if present else 0
    if version < own_version or answer.text == own:
        return KEEP
    # During a rollback one version has two texts: prefer the quorate member's, else the old settings
    if version == own_version and not quorate and undone_by(answer.text) != mark_of(own):
        return KEEP
    return Choice(answer.text, version)


def _same(own: CorosyncConf, other: CorosyncConf) -> bool:
    """Return whether both configs belong to one cluster, by name or, after a rename, by shared nodes."""
    return own.cluster_name in (None, other.cluster_name) or bool(_identities(own) & _identities(other))


def _identities(conf: CorosyncConf) -> set[tuple[str | None, str]]:
    return {
        (text_of(node, "nodeid"), address)
        for node in conf.nodes.values()
        for address in node_links(node).values()
    }


def removed_text(node: str, version: int) -> str:
    return (
        f"'{node}' was removed from the cluster: version {version} of corosync.conf does not list it. To use"
        " this node again reinstall it, or let it join with 'pvecm add MEMBER --force' if it has no guests"
    )


def addresses_of_others(texts: Iterable[bytes], node: str) -> dict[str, list[str]]:
    """The other nodes of the first text that can be read, each with its addresses."""
    for text in texts:
        conf = _parse(text)
        if conf is not None and conf.nodes:
            return {
                name: list(dict.fromkeys(node_links(section).values()))
                for name, section in conf.nodes.items()
                if name != node
            }
    return {}


def _parse(text: bytes) -> CorosyncConf | None:
    try:
        return parse(text)
    except ConfError:
        return None
