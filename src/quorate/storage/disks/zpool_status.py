"""Parses ``zpool status``, which has no machine-readable format in ZFS 2.1. No I/O."""

from __future__ import annotations

import re
from dataclasses import field
from typing import Final

from quorate.base.dataclass import dataclass

_FIELD: Final = re.compile(r" *([a-z]+): ?(.*)")
_COUNTERS: Final = ("read", "write", "cksum")


@dataclass(slots=True)
class Vdev:
    """A line of the pool's configuration. Headings such as ``spares`` have no state."""

    name: str
    state: str = ""
    errors: dict[str, int] = field(default_factory=dict)
    message: str = ""
    children: list[Vdev] = field(default_factory=list)

    def leaves(self) -> list[Vdev]:
        return [leaf for child in self.children for leaf in child.leaves()] if self.children else [self]


def parse_status(text: str) -> tuple[dict[str, str], list[Vdev]]:
    """Return the fields (``state``, ``scan`` ...) and the device tree of ``zpool status -Pp POOL``."""
    fields: dict[str, str] = {}
    roots: list[Vdev] = []
    stack: list[tuple[int, list[Vdev]]] = [(-1, roots)]
    key = ""
    for line in filter(str.strip, text.splitlines()):
        if match := _FIELD.fullmatch(line):
            key = match[1]
            fields[key] = match[2].strip()
        elif key == "config" and line.split()[:2] != ["NAME", "STATE"]:
            depth, vdev = len(line) - len(line.lstrip()), _vdev(line.split())
            while stack[-1][0] >= depth:
                stack.pop()
            stack[-1][1].append(vdev)
            stack.append((depth, vdev.children))
        elif key not in ("", "config"):
            fields[key] += f" {line.strip()}"
    return fields, roots


def _vdev(columns: list[str]) -> Vdev:
    name, state, rest = columns[0], "".join(columns[1:2]), columns[2:]
    if len(rest) >= len(_COUNTERS) and all(count.isdecimal() for count in rest[: len(_COUNTERS)]):
        errors = dict(zip(_COUNTERS, map(int, rest[: len(_COUNTERS)]), strict=True))
        return Vdev(name, state, errors, " ".join(rest[len(_COUNTERS) :]))
    return Vdev(name, state, message=" ".join(rest))
