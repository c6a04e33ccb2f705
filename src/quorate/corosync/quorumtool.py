"""What ``corosync-quorumtool -s`` prints: lines "NAME: VALUE", and a table of the members."""

from __future__ import annotations

import re
from typing import Final

from quorate.base.dataclass import dataclass

_HEAD: Final = re.compile(r"\s*Nodeid\s+Votes\b")
_ROW: Final = re.compile(r"\s*0x([0-9a-f]{8})\s+(\d+)\b(.*)")


@dataclass(frozen=True, slots=True)
class Voter:
    """A row of the table: a member that is online, or the QDevice, which has the node ID 0."""

    nodeid: int
    votes: int
    address: str | None
    """None of a node just removed; of the QDevice its name."""
    local: bool = False
    flags: tuple[str, ...] = ()
    """What the member says of the QDevice."""


def voters_of(text: str) -> list[Voter]:
    """The table of the members, which needs the option ``-H``: node IDs in hexadecimal."""
    voters = []
    has_flags = False
    for line in text.splitlines():
        if _HEAD.match(line):
            has_flags = "Qdevice" in line.split()
        if (row := _ROW.fullmatch(line)) is None:
            continue
        nodeid, rest = int(row[1], 16), row[3].split()
        if local := rest[-1:] == ["(local)"]:
            rest.pop()
        flags = rest.pop(0).split(",") if has_flags and nodeid and rest else ()
        # The scope of an IPv6 address means nothing
        address = rest[0].partition("%")[0] if rest else None
        voters.append(Voter(nodeid, int(row[2]), address, local, tuple(flags)))
    return voters


def facts_of(text: str) -> dict[str, str]:
    """The values by their names, such as "Expected votes"."""
    found = (re.match(r"([A-Z][A-Za-z ]*):\s*(.*?)\s*$", line) for line in text.splitlines())
    return {fact[1]: fact[2] for fact in found if fact}


def number_of(fact: str | None, base: int = 10) -> int | None:
    """The number that a value begins with: "2 Activity blocked" is a quorum of 2."""
    word = (fact or "").partition(" ")[0]
    try:
        return int(word, base)
    except ValueError:
        return None
