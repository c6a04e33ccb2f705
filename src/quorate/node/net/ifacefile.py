"""Splits ``/etc/network/interfaces`` into stanzas that round-trip byte for byte. Pure.

Covers only the syntax: lines, continuations and stanza boundaries. `interfaces` interprets the options, and
`ifaceedit` edits them.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import field
from typing import Final

from quorate.base.dataclass import dataclass

FAMILIES: Final = ("inet", "inet6")
ADDRESSES: Final = ("address", "netmask", "broadcast", "network", "gateway")
"""Options that are specific to one address family."""
_KEYWORDS: Final = frozenset(
    (
        "auto",
        "iface",
        "mapping",
        "source",
        "source-directory",
        "no-auto-down",
        "no-scripts",
        "rename",
        "template",
    )
)
_COMMANDS: Final = frozenset(("pre_up", "up", "post_up", "pre_down", "down", "post_down"))
"""Options whose value is a shell command."""
_PHYSICAL: Final = re.compile(r"[^\n]*\n|[^\n]+")


@dataclass(frozen=True, slots=True, eq=False)
class Line:
    """One logical line, compared by identity.

    ``raw``: the source text, including continuation lines. ``text``: the content, empty for blank lines and
    comments. ``is_open``: the file ends in the middle of a continuation.
    """

    raw: str
    text: str = ""
    is_comment: bool = False
    is_open: bool = False

    @property
    def words(self) -> list[str]:
        return self.text.split()

    @property
    def key(self) -> str:
        """The option's name, with dashes normalized to underscores."""
        return (self.words or [""])[0].replace("-", "_")

    @property
    def value(self) -> str:
        """The option's value, without a trailing comment unless it is a shell command.

        ifupdown2 reads the words of such a comment as additional, nonexistent ports.
        """
        value = self.text[len((self.words or [""])[0]) :].strip()
        return value if self.key in _COMMANDS else re.sub(r"(?:^|\s+)#.*", "", value, flags=re.DOTALL)

    def ended(self) -> Line:
        """Return this line terminated, so that another line can follow it."""
        raw = self.raw if self.raw.endswith("\n") else f"{self.raw}\n"
        # An empty line terminates an open continuation.
        return (
            self
            if raw == self.raw and not self.is_open
            else Line(f"{raw}\n" if self.is_open else raw, self.text, self.is_comment)
        )


@dataclass(slots=True, eq=False)
class Stanza:
    """A keyword line and all lines up to the next one. The first stanza of a file may have no keyword."""

    lines: list[Line] = field(default_factory=list)

    @property
    def words(self) -> list[str]:
        return self.lines[0].words if self.lines else []

    @property
    def keyword(self) -> str:
        words = self.words
        return words[0] if words and is_keyword(words[0]) else ""

    @property
    def iface(self) -> str | None:
        """The interface that this stanza configures, if any."""
        words = self.words
        return words[1] if self.keyword == "iface" and len(words) > 1 else None

    @property
    def family(self) -> str | None:
        """``inet``, ``inet6``, or empty for both (ifupdown2). None for other, uneditable stanzas."""
        if self.iface is None:
            return None
        family = "".join(self.words[2:3])
        return family if family in (*FAMILIES, "") else None

    @property
    def method(self) -> str:
        """The address method; empty if ifupdown2 infers it from the addresses."""
        return "".join(self.words[3:4]) if self.family is not None else ""

    def options_of(self, family: str) -> list[Line]:
        """Return the options that apply to ``family``, excluding the other family's addresses."""
        if self.family != "":
            return self.options if self.family == family else []
        other = {"inet": "inet6", "inet6": "inet"}[family]
        return [line for line in self.options if family_of(line) != other]

    @property
    def options(self) -> list[Line]:
        return [line for line in self.lines[1:] if line.text]

    @property
    def end(self) -> int:
        """The number of lines that belong to this stanza.

        Comments directly after the options are included; those after a blank line belong to the next stanza.
        """
        count = 1
        for number, line in enumerate(self.lines[1:], 2):
            if line.text or (line.is_comment and count == number - 1):
                count = number
        return count

    @property
    def comments(self) -> list[Line]:
        """The comments that belong to this stanza."""
        return [line for line in self.lines[1 : self.end] if line.is_comment]


def parse(text: str) -> list[Stanza]:
    """Split the text into stanzas; `render` is the inverse."""
    stanzas: list[Stanza] = []
    for line in _logical(text):
        if not stanzas or (line.text and is_keyword(line.words[0])):
            stanzas.append(Stanza())
        stanzas[-1].lines.append(line)
    return stanzas


def render(stanzas: Iterable[Stanza]) -> str:
    return "".join(line.raw for stanza in stanzas for line in stanza.lines)


def is_keyword(word: str) -> bool:
    """Return whether a line with this first word starts a stanza."""
    return word in _KEYWORDS or word.startswith("allow-")


def family_of(option: Line) -> str | None:
    """Return the option's address family, or None if it is not specific to one."""
    if option.key not in ADDRESSES:
        return None
    return "inet6" if ":" in option.value else "inet"


def is_automatic(stanza: Stanza) -> bool:
    """Return whether the stanza lists interfaces that are brought up at boot.

    This includes ``allow-hotplug``, whose interfaces come up when the kernel detects the NIC.
    """
    return stanza.keyword in ("auto", "allow-auto", "allow-hotplug")


def _logical(text: str) -> Iterator[Line]:
    """Yield logical lines, joining backslash continuations and any comments between their parts."""
    raw = said = ""
    for physical in _PHYSICAL.findall(text):
        content = physical.removeprefix("\ufeff").removesuffix("\n").removesuffix("\r")
        raw += physical
        if content.lstrip().startswith("#"):
            if raw == physical:
                yield Line(raw, is_comment=True)
                raw = ""
            continue
        said += content
        if content.endswith("\\"):
            said = said[:-1]
            continue
        yield Line(raw, said.strip())
        raw = said = ""
    if raw:
        yield Line(raw, said.strip(), is_open=True)
