"""Find, remove and rename references to a node in the files of /etc/pve. Pure.

Only lossless removals are automatic: the node's keys, its entries in resource mappings, and its name in lists
that contain other nodes.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from quorate.access.user_file import move_rule, rule_below
from quorate.base.dataclass import dataclass
from quorate.cluster.keys.ssh import is_host_line_of
from quorate.config import mappings, notifications
from quorate.config.lines import split_lines, split_mark
from quorate.schema.formats import split_list

AUTHORIZED_KEYS: Final = "priv/authorized_keys"
KNOWN_HOSTS: Final = "priv/known_hosts"
CRON_JOBS: Final = "vzdump.cron"
FILES: Final = (
    AUTHORIZED_KEYS,
    KNOWN_HOSTS,
    "storage.cfg",
    "jobs.cfg",
    CRON_JOBS,
    "replication.cfg",
    "user.cfg",
    "datacenter.cfg",
    "ha/groups.cfg",
    "ha/rules.cfg",
    *(kind.file for kind in mappings.Kind),
    "sdn/zones.cfg",
    "sdn/controllers.cfg",
    "ceph.conf",
    notifications.FILE,
)
"""Files in which quorate or the original refer to nodes."""
_NODE_LIST: Final = re.compile(r"(\s+nodes[\s:=]+)(\S.*?)((?:\s+#.*)?\s*)")
_NAMES: Final = re.compile(r"(\s+(?:nodes?|source|target|exitnodes(?:-primary)?)[\s:=]+)(\S.*)", re.DOTALL)
"""Lines of section files whose value is nodes and nothing else."""


@dataclass(frozen=True, slots=True)
class Trace:
    """A line that refers to the node. ``cleaned``: whether it can be taken out without losing anything."""

    path: str
    line: int
    text: str
    cleaned: bool


def find(files: Mapping[str, str], node: str, addresses: Iterable[str] = ()) -> list[Trace]:
    """All lines that name the node, or one of its addresses among SSH's known hosts."""
    addresses = tuple(addresses)
    found = []
    for path, text in files.items():
        refers = _referring(path, node, addresses)
        for number, line in enumerate(split_lines(split_mark(text)[1]), 1):
            if refers(line):
                shown = "SSH key" if path in (AUTHORIZED_KEYS, KNOWN_HOSTS) else line.strip()
                found.append(Trace(path, number, shown, _without(path, line, node, addresses) != line))
    return found


def clean(path: str, text: str, node: str, addresses: Iterable[str] = ()) -> str:
    """Remove the references that are safe to remove, preserving every other byte."""
    addresses = tuple(addresses)
    refers = _referring(path, node, addresses)
    mark, text = split_mark(text)
    lines = (_without(path, line, node, addresses) if refers(line) else line for line in split_lines(text))
    return mark + "".join(line for line in lines if line is not None)


def rename(path: str, text: str, old: str, new: str) -> str:
    """Rename unambiguous references to the node, preserving every other byte.

    Known-hosts lines with the old name are dropped; the node adds its new name itself. SSH ignores case in
    host names.
    """
    if path == notifications.FILE:
        return notifications.rename_node(text, old, new)
    refers = _referring(path, old, ())
    word = _word(old)

    def renamed(line: str) -> str:
        if not refers(line):
            return line
        if path == KNOWN_HOSTS:
            return line if old.lower() == new.lower() else ""
        if path == AUTHORIZED_KEYS:
            return _root_at(old).sub(rf"\g<1>{new}\2", line)
        if path == "user.cfg":
            return move_rule(line, f"/nodes/{old}", f"/nodes/{new}")
        if path == CRON_JOBS:
            return re.sub(rf"(\s--?node[\s=]+['\"]?){word.pattern}", rf"\g<1>{new}", line, flags=word.flags)
        if path.startswith("mapping/"):
            return mappings.with_node_renamed(line, old, new)
        match = _NAMES.fullmatch(line)
        return line if match is None else match[1] + word.sub(new, match[2])

    mark, text = split_mark(text)
    return mark + "".join(map(renamed, split_lines(text)))


def _referring(path: str, node: str, addresses: tuple[str, ...]) -> Callable[[str], bool]:
    if path == AUTHORIZED_KEYS:
        return lambda line: _root_at(node).search(line) is not None
    if path == KNOWN_HOSTS:
        return lambda line: is_host_line_of(line, node, addresses)
    word = _word(node)
    return lambda line: word.search(line) is not None


def _root_at(node: str) -> re.Pattern[str]:
    """Match the key comment from `ssh-keygen`: root at the host name, with an optional domain."""
    return re.compile(rf"(\sroot@){re.escape(node)}((?:\.\S+)?\s*)$", re.IGNORECASE)


def _word(node: str) -> re.Pattern[str]:
    """Match the host name as a whole word, ignoring case."""
    return re.compile(rf"(?<![\w.-]){re.escape(node)}(?![\w.-])", re.IGNORECASE)


def _without(path: str, line: str, node: str, addresses: tuple[str, ...]) -> str | None:
    """Return the line without the node where that is safe; None to delete the whole line."""
    if path in (AUTHORIZED_KEYS, KNOWN_HOSTS):
        return None
    if path == "user.cfg":
        return line if rule_below(line, f"/nodes/{node}") is None else None
    if path.startswith("mapping/"):
        return mappings.without_node(line, node)
    match = _NODE_LIST.fullmatch(line)
    if match is None:
        return line
    names = split_list(match[2])
    # HA groups append a priority after a colon. An empty list would mean all nodes.
    left = [name for name in names if name.partition(":")[0].lower() != node.lower()]
    return f"{match[1]}{','.join(left)}{match[3]}" if left and left != names else line
