"""Text tables that fit the terminal. Pure: cells in, lines out; `tables` decides what is in the cells."""

from __future__ import annotations

import re
import shutil
import unicodedata
from collections.abc import Sequence
from typing import Final, TextIO

from quorate.base.dataclass import dataclass

NARROWEST: Final = 12
"""Minimum column width; a table with narrower columns is harder to read than a list."""
TALLEST: Final = 4
"""Maximum lines of a wrapped cell; more are harder to read than a list, unless the column is wide."""

Row = Sequence[str]


@dataclass(frozen=True, slots=True)
class Lines:
    """Border characters: corners and junctions, left to right, for the three horizontal rules."""

    top: str
    middle: str
    bottom: str
    dash: str
    bar: str


UNICODE: Final = Lines("┌┬┐", "├┼┤", "└┴┘", "─", "│")
ASCII: Final = Lines("+++", "+++", "+++", "-", "|")


@dataclass(frozen=True, slots=True, kw_only=True)
class Style:
    """Table style. ``human``: show bytes, times and fractions in human-readable form."""

    border: Lines | None = UNICODE
    header: bool = True
    human: bool = True
    width: int | None = None
    """Columns of the terminal; None where the text does not go to one."""


def terminal_width(stream: TextIO) -> int | None:
    """Return the terminal width for `Style`; None if ``stream`` is not a terminal."""
    return shutil.get_terminal_size().columns if stream.isatty() else None


def fits(titles: Row, rows: Sequence[Row], style: Style) -> bool:
    """Whether the table needs no change for this terminal."""
    return style.width is None or _full_width(_widths(titles, rows, style), style.border) <= style.width


def table(titles: Row, rows: Sequence[Row], style: Style, *, below: int = 0) -> str:
    """Render rows under their titles; cells may span several lines.

    On a narrow terminal, wrap long cells and move up to ``below`` trailing cells of each row to their own
    lines. If that is not enough, render each row as a key/value table of its non-empty cells.
    """
    if fits(titles, rows, style):
        return _draw(titles, rows, _widths(titles, rows, style), style)
    for count in range(1, min(below, len(titles) - 1) + 1) or (0,):
        if (text := _narrow(titles, rows, style, len(titles) - count)) is not None:
            return text
    records = ([[*pair] for pair in zip(titles, row, strict=True) if pair[1]] for row in rows)
    return "\n".join(_record(record, style) for record in records)


def _narrow(titles: Row, rows: Sequence[Row], style: Style, columns: int) -> str | None:
    """Render with wrapped cells, moving those after the first ``columns`` below their row.

    Return None if the result would be hard to read.
    """
    assert style.width is not None
    room = style.width - _frame_width(1, style.border)
    below = [[cell for cell in row[columns:] if cell] for row in rows]
    if any(_width(word) > room for cells in below for cell in cells for word in cell.split()):
        return None
    titles, rows = titles[:columns], [row[:columns] for row in rows]
    widths = _widths(titles, rows, style)
    fitting = _fit(widths, style.width - _frame_width(columns, style.border))
    if fitting is None:
        return _draw(titles, rows, widths, style) if columns <= 2 else None
    broken = [_broken_row(row, fitting) for row in rows]
    high = {
        width for row in broken for cell, width in zip(row, fitting, strict=True) if _height(cell) > TALLEST
    }
    if columns > 2 and any(width < style.width // 2 for width in high):
        return None
    lines = [[line for cell in cells for line in _broken(cell, room).split("\n")] for cells in below]
    return _draw(_broken_row(titles, fitting), broken, fitting, style, lines)


def _record(pairs: Sequence[Row], style: Style) -> str:
    """One row as a table of its own, without rules between its cells."""
    assert style.width is not None
    titles = ("key", "value")
    widths = _widths(titles, pairs, style)
    widths = _fit(widths, style.width - _frame_width(2, style.border)) or widths
    broken = [_broken_row(pair, widths) for pair in pairs]
    heights = [max(map(_height, pair)) for pair in broken]
    cells = [
        "\n".join(
            pair[n] + "\n" * (height - _height(pair[n])) for pair, height in zip(broken, heights, strict=True)
        )
        for n in (0, 1)
    ]
    return _draw(titles, [cells], widths, style)


def _draw(
    titles: Row, rows: Sequence[Row], widths: Sequence[int], style: Style, below: Sequence[Sequence[str]] = ()
) -> str:
    """Draw the table. ``below``: the full-width lines to print under each row."""
    border = style.border
    edges = _frame_width(1, border)
    longest = max((_width(line) for lines in below for line in lines), default=0)
    lacking = longest + edges - _full_width(widths, border)
    widths = [*widths[:-1], widths[-1] + max(0, lacking)]
    out: list[str] = []
    if border is not None:
        out.append(_rule(border.top, border.dash, widths))
    if style.header:
        out += _row(titles, widths, border)
        if border is not None:
            out.append(_rule(border.middle, border.dash, widths))
    for number, row in enumerate(rows):
        out += _row(row, widths, border)
        for line in below[number] if below else ():
            out += _row([line], [_full_width(widths, border) - edges], border)
        if border is not None and number < len(rows) - 1:
            out.append(_rule(border.middle, border.dash, widths))
    if border is not None:
        out.append(_rule(border.bottom, border.dash, widths))
    return "".join(f"{line}\n" for line in out)


def _widths(titles: Row, rows: Sequence[Row], style: Style) -> list[int]:
    """Return the width of each column's longest line."""
    shown = [titles, *rows] if style.header else rows
    return [
        max((_width(line) for row in shown for line in row[n].split("\n")), default=0)
        for n in range(len(titles))
    ]


def _fit(widths: Sequence[int], limit: int) -> list[int] | None:
    """Shrink the widest columns until all fit; return None if they would be too narrow."""
    fitting = list(widths)
    while sum(fitting) > limit:
        widest = max(fitting)
        if widest <= NARROWEST:
            return None
        fitting[fitting.index(widest)] -= 1
    return fitting


def _full_width(widths: Sequence[int], border: Lines | None) -> int:
    return sum(widths) + _frame_width(len(widths), border)


def _frame_width(columns: int, border: Lines | None) -> int:
    """Return the width taken by borders and padding."""
    return columns - 1 if border is None else 3 * columns + 1


def _broken_row(row: Row, widths: Sequence[int]) -> list[str]:
    return [_broken(cell, width) for cell, width in zip(row, widths, strict=True)]


def _broken(text: str, width: int) -> str:
    """Wrap the text to ``width``, at a space if possible, else after punctuation."""
    lines: list[str] = []
    for line in text.split("\n"):
        rest = line
        while _width(rest) > width:
            end = next(n for n in range(len(rest), 0, -1) if n == 1 or _width(rest[:n]) <= width)
            blank = rest.rfind(" ", 1, end + 1)
            mark = re.match(r".*[,;:]", rest[:end])
            end = blank if blank > 0 else mark.end() if mark else end
            lines.append(rest[:end])
            rest = rest[end:].removeprefix(" ")
        lines.append(rest)
    return "\n".join(lines)


def _rule(corners: str, dash: str, widths: Sequence[int]) -> str:
    return corners[0] + corners[1].join(dash * (width + 2) for width in widths) + corners[2]


def _row(cells: Row, widths: Sequence[int], border: Lines | None) -> list[str]:
    split = [cell.split("\n") for cell in cells]
    out = []
    for number in range(max(map(len, split))):
        texts = [lines[number] if number < len(lines) else "" for lines in split]
        padded = [text + " " * (width - _width(text)) for text, width in zip(texts, widths, strict=True)]
        if border is None:
            out.append(" ".join(padded).rstrip())
        else:
            out.append(f"{border.bar} {f' {border.bar} '.join(padded)} {border.bar}")
    return out


def _height(cell: str) -> int:
    return cell.count("\n") + 1


def _width(text: str) -> int:
    return sum(2 if unicodedata.east_asian_width(char) in "WF" else 1 for char in text)
