"""A directory's entries, and the comparison of their distinguished names (RFC 4514). Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Final

from quorate.base.dataclass import dataclass

_PART: Final = re.compile(rb"((?:\\.|[^\\,+])*)([,+]|$)", re.DOTALL)
_ESCAPE: Final = re.compile(rb"\\([0-9A-Fa-f]{2}|.)", re.DOTALL)
_UID: Final = re.compile(rb"#'[01]*'B$")
"""What ``uniqueMember`` may have after the name."""

Name = tuple[frozenset[tuple[str, str]], ...]


@dataclass(frozen=True, slots=True)
class Entry:
    dn: str
    attributes: Mapping[str, Sequence[bytes]]
    """By their names in lower case."""

    def first(self, attribute: str) -> str | None:
        """Return the attribute's first value. Raises ValueError if it is not text."""
        values = self.attributes.get(attribute.lower())
        return values[0].decode() if values else None

    def texts(self, attribute: str) -> list[str]:
        """Return all values of the attribute."""
        return [value.decode(errors="replace") for value in self.attributes.get(attribute.lower(), ())]


def comparable(dn: bytes) -> Name:
    """Return a value that is equal for all spellings of a name: case, spaces and escapes may differ."""
    return tuple(
        frozenset((key.lower(), " ".join(value.casefold().split())) for key, value in component)
        for component in _components(_UID.sub(b"", dn))
    )


def first_value(dn: str) -> str:
    """Return ``ops`` for ``cn=ops,dc=example``."""
    components = _components(dn.encode("utf-8", "replace"))
    return components[0][0][1] if components else ""


def _components(dn: bytes) -> list[list[tuple[str, str]]]:
    components: list[list[tuple[str, str]]] = [[]]
    for part, separator in _PART.findall(dn):
        key, mark, value = part.partition(b"=")
        if mark:
            text = _ESCAPE.sub(lambda m: bytes.fromhex(m[1].decode()) if len(m[1]) == 2 else m[1], value)
            components[-1].append(
                (key.decode(errors="replace").strip(), text.decode(errors="replace").strip())
            )
        if separator == b",":
            components.append([])
    return [component for component in components if component]
