"""Compiled rules, which `nft_text` renders and `simulator` evaluates, so that the two agree. Pure."""

from __future__ import annotations

from dataclasses import field
from enum import StrEnum
from typing import Final, NamedTuple

from quorate.base.dataclass import dataclass
from quorate.config.fw.model import TCP, Ranges, Rule, merge

TABLE: Final = "quorate"
HOST: Final = "inet"
GUESTS: Final = "bridge"
"""The families of the two tables."""
ETHERTYPES: Final = {4: 0x0800, 6: 0x86DD}
ARP: Final = 0x0806


class Verdict(StrEnum):
    ACCEPT = "accept"
    DROP = "drop"
    REJECT = "goto reject-packet"
    SILENT_REJECT = "drop "
    """A REJECT where the kernel cannot send an answer. The blank keeps it from being an alias of DROP."""
    JUMP = "jump"
    RETURN = "return"
    CONTINUE = ""


class Match(NamedTuple):
    """A condition. ``field``: an expression of nft; ``values``: ranges of numbers, or one value as text.

    ``set_name``: the named set that holds the values; without one there is a single range.
    """

    field: str
    values: Ranges | str
    negated: bool = False
    set_name: str = ""


class Origin(NamedTuple):
    """Why a rule exists: a line of a file, or with ``rule`` None a built-in rule or a policy."""

    description: str = ""
    file: str = ""
    rule: Rule | None = None
    group: str = ""


class NftRule(NamedTuple):
    """``target``: of a jump. ``statement``: ignored by the simulator. ``counter``: its hit count's key."""

    matches: tuple[Match, ...]
    verdict: Verdict
    origin: Origin = Origin()
    target: str = ""
    statement: str = ""
    counter: str = ""


@dataclass(slots=True)
class Table:
    """``frame``: declarations whose change needs a reload of the table. ``hooks``: of the base chains.

    ``sets``: by name, which derives from the content, the type and the ranges.
    ``ports``: the guests' ports, whose chains ``PORT-IN`` and ``PORT-OUT`` the verdict maps lead to.
    """

    family: str
    frame: list[str] = field(default_factory=list)
    hooks: dict[str, str] = field(default_factory=dict)
    chains: dict[str, list[NftRule]] = field(default_factory=dict)
    sets: dict[str, tuple[str, Ranges]] = field(default_factory=dict)
    ports: list[str] = field(default_factory=list)


def equals(name: str, number: int, *, negated: bool = False) -> Match:
    return Match(name, ((number, number),), negated)


def numbers(*values: int | tuple[int, int]) -> Ranges:
    """Return the ranges of single numbers and pairs."""
    return merge((value, value) if isinstance(value, int) else value for value in values)


IS_TCP: Final = equals("meta l4proto", TCP)
