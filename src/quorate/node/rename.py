"""Replaces the host name, short or fully qualified, in the host's configuration files. Pure."""

from __future__ import annotations

import re
from typing import Final

_POSTFIX: Final = re.compile(r"\s*(myhostname|mydestination|myorigin)\s*=")


def in_hosts(text: str, old: str, new: str) -> str:
    """Return /etc/hosts with the old name replaced by the new one, including in ``old.domain``."""
    lines = []
    for line in text.splitlines(keepends=True):
        match = re.match(r"\s*[^\s#]+", line)
        end = match.end() if match else 0
        content, mark, comment = line[end:].partition("#")
        lines.append(line[:end] + in_names(content, old, new) + mark + comment)
    return "".join(lines)


def with_address(text: str, name: str, old: str, new: str) -> str:
    """Return /etc/hosts with ``new`` in place of ``old`` on the lines of ``name`` or ``name.domain``."""
    lines = []
    for line in text.splitlines(keepends=True):
        address, *names = line.partition("#")[0].lower().split() or [""]
        is_own = address == old.lower() and any(word.partition(".")[0] == name.lower() for word in names)
        lines.append(re.sub(r"\S+", new, line, count=1) if is_own else line)
    return "".join(lines)


def has_host(text: str, name: str) -> bool:
    """Return whether a hosts file has an entry for the name."""
    lines = (line.partition("#")[0].lower().split()[1:] for line in text.splitlines())
    return any(name.lower() in words for words in lines)


def in_postfix(text: str, old: str, new: str) -> str:
    """Return Postfix's main.cf with the host name replaced in the settings that name this host."""
    return "".join(
        in_names(line, old, new) if _POSTFIX.match(line) else line for line in text.splitlines(keepends=True)
    )


def in_names(text: str, old: str, new: str) -> str:
    """Replace a host name in the text, skipping names that merely contain it."""
    return re.sub(rf"(?<![\w.-]){re.escape(old)}(?![\w-])", lambda _: new, text, flags=re.IGNORECASE)
