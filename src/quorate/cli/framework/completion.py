"""Shell completion from parameter declarations.

A word that ends in ``/`` or ``=`` is the beginning of a longer one.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from typing import Final

from quorate.cli.framework.known_names import KnownNames
from quorate.cli.framework.options import awaited, option_names
from quorate.schema import Array, Boolean, Integer, Parameter, Parameters, PropertyString, String

FILES: Final = ("<file>", "<filepath>")


def split_at_cursor(line: str, point: int) -> tuple[list[str], str]:
    """Return the words before the current one, and the current word up to the cursor."""
    words = line[:point].split()
    current = "" if line[:point].endswith((" ", "\t")) or not words else words.pop()
    return words, current


def print_completions(complete: Callable[[str, int], list[str]], environment: Mapping[str, str]) -> int:
    """``bashcomplete``: what ``complete`` finds for COMP_LINE up to COMP_POINT, one word per line."""
    line = environment.get("COMP_LINE", "")
    point = environment.get("COMP_POINT", "")
    for word in complete(line, int(point) if point.isdecimal() else len(line)):
        print(word)
    return 0


def complete_arguments(
    words: Sequence[str],
    current: str,
    declared: Parameters,
    positionals: Sequence[str],
    known: KnownNames | None,
    new: Collection[str] = (),
) -> list[str]:
    """Complete ``current`` after the arguments ``words``. ``new``: parameters that name a new object.

    Return nothing if a value is expected but none is known; the shell then offers files.
    """
    options = option_names(declared, positionals)
    if current.startswith("-"):
        option, equals, value = current.partition("=")
        if not equals:
            return [name for name in options if name.startswith(current)]
        parameter = declared.get(option.lstrip("-"))
        return [] if parameter is None else [f"{option}={word}" for word in values(parameter, value, known)]
    name = awaited(words, declared, positionals)
    if name is not None:
        found = values(declared[name], current, None if name in new else known)
        is_option = name not in positionals and not isinstance(declared[name], Boolean)
        if found or is_option or declared[name].typetext in FILES:
            return found
    return [] if current else options


def values(declared: Parameter, current: str, known: KnownNames | None) -> list[str]:
    """The values of a parameter that begin with ``current``."""
    if isinstance(declared, Array):
        return values(declared.items, current, known)
    if isinstance(declared, PropertyString):
        return _properties(declared, current, known)
    if isinstance(declared, Boolean):
        return _beginning(current, ("0", "1"))
    if isinstance(declared, String | Integer) and declared.enum is not None:
        return _beginning(current, map(str, declared.enum))
    if not isinstance(declared, String) or known is None:
        return []
    kind = (declared.format or declared.typetext or "").removesuffix("-opt")
    if not kind.endswith("-list"):
        return _beginning(current, known.of(kind))
    before, comma, last = current.rpartition(",")
    return [f"{before}{comma}{name}" for name in _beginning(last, known.of(kind.removesuffix("-list")))]


def _properties(declared: PropertyString, current: str, known: KnownNames | None) -> list[str]:
    """``model=virtio,bri`` -> ``model=virtio,bridge=``"""
    before, comma, last = current.rpartition(",")
    key, equals, value = last.partition("=")
    if equals:
        found = values(declared.keys[key], value, known) if key in declared.keys else []
        return [f"{before}{comma}{key}={word}" for word in found]
    given = {part.partition("=")[0] for part in before.split(",")}
    first = declared.keys[declared.default_key] if declared.default_key and not comma else None
    words = [] if first is None else values(first, last, known)
    words += _beginning(last, (f"{name}=" for name in declared.keys if name not in given))
    return [f"{before}{comma}{word}" for word in words]


def _beginning(current: str, words: Iterable[str]) -> list[str]:
    return sorted(word for word in words if word.startswith(current))
