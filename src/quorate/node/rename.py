"""A host's name in the host's own files, with or without a domain behind it. Pure."""

from __future__ import annotations

import re
from typing import Final

_POSTFIX: Final = re.compile(r"\s*(myhostname|mydestination|myorigin)\s*=")


def in_hosts(text: str, old: str, new: str) -> str:
    """/etc/hosts with the new name in place of the old one, also in ``old.domain``."""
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
    """Whether a hosts file gives the name an address."""
    lines = (line.partition("#")[0].lower().split()[1:] for line in text.splitlines())
    return any(name.lower() in words for words in lines)


def in_postfix(text: str, old: str, new: str) -> str:
    """Postfix's main.cf, where it says how this host is called."""
    return "".join(
        in_names(line, old, new) if _POSTFIX.match(line) else line for line in text.splitlines(keepends=True)
    )


def in_names(text: str, old: str, new: str) -> str:
    """A text of host names; those that only contain the old one stay."""
    return re.sub(rf"(?<![\w.-]){re.escape(old)}(?![\w-])", lambda _: new, text, flags=re.IGNORECASE)
