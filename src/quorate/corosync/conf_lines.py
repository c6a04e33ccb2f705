"""corosync.conf line by line, as Corosync reads it.

A line opens a section (``totem {``), closes one (``}``), is an option (``token: 3000``; the value may have
blanks), a comment, or empty. What people write beyond that is reformatted, in lines that Corosync takes: a
comment behind something, ``totem { version: 2 }``, a byte-order mark, blanks copied from a web page.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import field
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.errors import QuorateError

_BARE_RETURN: Final = re.compile(r"\r(?!\r*\n|\r*\Z)")
_MARKS: Final = re.compile(r"\A(?:\xef\xbb\xbf)+")
"""Byte-order marks of UTF-8, as the text is read: one character for each byte."""

_SECTION: Final = re.compile(r"[ \t]*(?P<name>[^\s:{}#]+)[ \t]*:?[ \t]*\{[ \t]*", re.ASCII)
_END: Final = re.compile(r"[ \t]*\}[ \t]*")
_OPTION: Final = re.compile(r"[ \t]*(?P<key>[^\s:{}#]*)[ \t]*:[ \t]*(?P<value>[^{]*?)[ \t]*", re.ASCII)
_EMPTY: Final = re.compile(r"[ \t]*(?:#.*)?", re.DOTALL)

_COMMENTED: Final = re.compile(
    r"(?P<rest>[^#]*\{|[ \t]*\}|[ \t]*[^\s:{}#]+[ \t]*:(?:[ \t]*[^\s{#][^\s{]*)?)[ \t]+(?P<comment>#.*)",
    re.ASCII,
)
"""A value with blanks is a command, and a ``#`` may belong to it."""
_PIECE: Final = re.compile(
    r"[ \t]*([^\s:{}#]+[ \t]*:?[ \t]*\{|\}|[^\s:{}#]*:(?:[ \t]*[^\s{}#][^\s{}]*)?|#.*)[ \t]*", re.ASCII
)
_ODD_BLANK: Final = re.compile("\xc2\xa0|[\f\v]")


class ConfError(ValueError, QuorateError):
    """corosync.conf cannot be read or written as it stands; the text says where and why."""


@dataclass(slots=True, eq=False)
class Line:
    """``text``: without its line feed. ``key`` None: no option."""

    text: str
    key: str | None = None
    value: str = ""
    start: int = 0
    """Where the value begins."""
    number: int = 0
    """In the file; 0: it is new."""

    @classmethod
    def option(cls, text: str) -> Line | None:
        match = _OPTION.fullmatch(text)
        return None if match is None else cls(text, match["key"], match["value"], match.start("value"))

    def put(self, value: str) -> None:
        """Replace the value alone: indentation and blanks stay."""
        gap = "" if self.text[self.start - 1 : self.start].isspace() else " "
        self.text = f"{self.text[: self.start]}{gap}{value}{self.text[self.start + len(self.value) :]}"
        self.value, self.start = value, self.start + len(gap)


@dataclass(slots=True, eq=False)
class Block:
    """A section with all its lines; the whole file is one without name, head and end."""

    name: str = ""
    head: str = ""
    parts: list[Line | Block] = field(default_factory=list)
    end: str = ""
    number: int = 0
    """Of its first line in the file; 0: it is new."""

    def options(self) -> Iterator[Line]:
        return (part for part in self.parts if isinstance(part, Line) and part.key is not None)

    def sections(self) -> Iterator[Block]:
        return (part for part in self.parts if isinstance(part, Block))

    def lines(self) -> Iterator[str]:
        if self.name:
            yield self.head
        for part in self.parts:
            if isinstance(part, Line):
                yield part.text
            else:
                yield from part.lines()
        if self.name:
            yield self.end


def read_blocks(text: str, *, strict: bool = False) -> Block:
    """Raises ConfError. ``strict``: as Corosync has it, nothing is reformatted."""
    opened = [Block()]
    if not strict:
        text = _BARE_RETURN.sub("\n", text)  # Corosync would go on reading the same line
    lines = _MARKS.sub("", text, 1).removesuffix("\n").split("\n") if text else []
    for number, raw in enumerate(lines, 1):
        body = raw.removesuffix("\r")
        end = raw[len(body) :]
        for line in [body] if strict else _laid_out(body):
            block = opened[-1]
            if _EMPTY.fullmatch(line):
                block.parts.append(Line(line + end))
            elif (match := _SECTION.fullmatch(line)) is not None:
                opened.append(Block(match["name"], line + end, number=number))
                block.parts.append(opened[-1])
            elif (option := Line.option(line)) is not None:
                option.text, option.number = line + end, number
                block.parts.append(option)
            elif _END.fullmatch(line) is None:
                shown = line.strip()[:60]
                raise ConfError(f"line {number}: '{shown}' is no section, option or closing brace")
            elif len(opened) == 1:
                raise ConfError(f"line {number}: a closing brace without a section")
            else:
                opened.pop().end = line + end
    if len(opened) > 1:
        raise ConfError(f"section '{opened[-1].name}' (line {opened[-1].number}) is not closed")
    return opened[0]


def indent_of(text: str) -> str:
    return text[: len(text) - len(text.lstrip(" \t"))]


def _laid_out(line: str) -> Sequence[str]:
    """The lines that Corosync takes in place of one that it does not."""
    if _EMPTY.fullmatch(line):
        return [line]
    line = _ODD_BLANK.sub(" ", line)
    if (match := _COMMENTED.fullmatch(line)) is not None:
        return [indent_of(line) + match["comment"], *_laid_out(match["rest"])]
    if _OPTION.fullmatch(line) or _SECTION.fullmatch(line) or _END.fullmatch(line):
        return [line]
    pieces, position = [], 0
    while position < len(line):
        match = _PIECE.match(line, position)
        if match is None:
            return [line]
        pieces.append(indent_of(line) + match[1])
        position = match.end()
    return pieces
