"""Record an in-progress address change as comments in corosync.conf. Pure.

Temporarily removing a link drops its addresses and options, which are needed to resume or roll back. If the
nodes undo a change, the note is reverted with the rest of the file.
"""

from __future__ import annotations

import copy
import re
from collections.abc import Mapping
from dataclasses import field, replace
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.corosync.conf import CorosyncConf, Section, node_links
from quorate.corosync.conf_changes import configured_votes

_LINE: Final = re.compile(r"^# readdress (\S+): (.*)\n", re.MULTILINE)
"""One line per value: Corosync parses anything beyond 511 characters as a separate line."""


@dataclass(frozen=True, slots=True)
class Move:
    """``node`` gets ``address`` on ``link``; ``before`` and ``options`` hold the link's old settings."""

    node: str
    link: int
    address: str
    before: Mapping[str, str]
    options: Mapping[str, str] = field(default_factory=dict)
    spare: int | None = None
    """The temporary link added for this change."""
    adds_votes: bool = False
    """Corosync counts nodes by link 0, so a node that restarts without it needs explicit expected votes."""


def under_way(conf: CorosyncConf) -> Move | None:
    """Return the address change in progress, if any."""
    said = dict(_LINE.findall(conf.text))
    try:
        move = Move(
            node=said["node"],
            link=int(said["link"]),
            address=said["address"],
            before=_below("before.", said),
            options=_below("option.", said),
            spare=int(said["spare"]) if "spare" in said else None,
            adds_votes="expected_votes" in said,
        )
    except (KeyError, ValueError):
        return None
    return _left(conf, move)


def noting(conf: CorosyncConf, move: Move) -> CorosyncConf:
    """Return a copy of the config with the note, or without it if the change is complete."""
    changed = copy.deepcopy(conf)
    if move.adds_votes and has_link(conf, move.link):
        changed.quorum.pop("expected_votes", None)
    elif move.adds_votes:
        changed.quorum["expected_votes"] = str(configured_votes(conf))
    left = _left(conf, move)
    text = _LINE.sub("", conf.text)
    if left is not None:
        text += ("" if text.endswith("\n") else "\n") + _lines(left)
    changed.text = text
    return changed


def has_link(conf: CorosyncConf, number: int | None) -> bool:
    return any(number in node_links(node) for node in conf.nodes.values())


def options_of(conf: CorosyncConf, link: int) -> dict[str, str]:
    section: Section = conf.interfaces.get(str(link), {})
    return {key: value for key, value in section.items() if isinstance(value, str)}


def _left(conf: CorosyncConf, move: Move) -> Move | None:
    """Return the pending move; None if the link exists and the spare does not.

    Either link may have been removed manually.
    """
    if has_link(conf, move.spare):
        return move
    return None if has_link(conf, move.link) else replace(move, spare=None)


def _lines(move: Move) -> str:
    said = {"node": move.node, "link": str(move.link), "address": move.address}
    said |= {f"before.{name}": address for name, address in move.before.items()}
    said |= {f"option.{key}": value for key, value in move.options.items()}
    if move.spare is not None:
        said["spare"] = str(move.spare)
    if move.adds_votes:
        said["expected_votes"] = "added"
    return "".join(f"# readdress {key}: {value}\n" for key, value in said.items())


def _below(prefix: str, said: Mapping[str, str]) -> dict[str, str]:
    return {key.removeprefix(prefix): value for key, value in said.items() if key.startswith(prefix)}
