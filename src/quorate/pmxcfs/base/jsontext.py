"""Escape arbitrary bytes for JSON strings, so that every client can parse the document. Pure."""

from __future__ import annotations

import re
from typing import Final

_SPECIAL: Final = re.compile(rb'[\x00-\x1f"\\\x80-\xff]')
_ESCAPED: Final = re.compile(r'[\x00-\x1f"\\]')
_ESCAPED_IN_MESSAGE: Final = re.compile(
    r"""
    \\" | \\u (?: (?![dD][89a-fA-F]) [0-9a-fA-F]{4}                              # one character
                          | [dD][89abAB][0-9a-fA-F]{2} \\u [dD][c-fC-F][0-9a-fA-F]{2} )  # a surrogate pair
    | [\x00-\x1f"\\]
    """,
    re.VERBOSE,
)


def escaped(text: bytes) -> bytes:
    """``text`` as the inside of a JSON string. What is not UTF-8 is shown as U+FFFD."""
    return _escaped(text, _ESCAPED)


def escaped_message(text: bytes) -> bytes:
    r"""The same for a message of the cluster log, in which ``\"`` and ``\uXXXX`` are escapes already.

    No other backslash is one: the filter for new entries puts one before each quote and one into each
    character beyond ASCII, and leaves the others as they were typed (status 2.3).
    """
    return _escaped(text, _ESCAPED_IN_MESSAGE)


def _escaped(text: bytes, special: re.Pattern[str]) -> bytes:
    if _SPECIAL.search(text) is None:
        return text
    return special.sub(_escape, text.decode("utf-8", "replace")).encode()


def _escape(found: re.Match[str]) -> str:
    character = found.group()
    if len(character) > 1:
        return character
    return f"\\{character}" if character in '"\\' else f"\\u{ord(character):04x}"
