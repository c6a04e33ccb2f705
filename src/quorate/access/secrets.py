"""The files that only root reads: password hashes of realm ``pve``, secrets of API tokens (pvecm 7.3, 7.5).

Parsing, changing single lines, and comparing in constant time.
"""

from __future__ import annotations

import hashlib
import hmac
import logging
import re
from collections.abc import Callable, Mapping

from quorate.config.lines import ENDS, line_end, split_lines, split_mark

_log = logging.getLogger(__name__)

_TOKEN_LINE = re.compile(r"(\S+@\S+![^\s!]+)\s+(\S+)")


def parse_shadow(text: str) -> dict[str, str]:
    """``priv/shadow.cfg``: user name without realm -> hash. Malformed lines are skipped."""
    hashes = {}
    for line in split_mark(text)[1].splitlines():
        name, mark, rest = line.strip().partition(":")
        if name and mark:
            hashes[name] = rest.partition(":")[0]
    return hashes


def change_shadow(text: str, changed: Mapping[str, str | None]) -> str:
    """Return the text with the given hashes set, by user name. None removes an entry."""
    return _changed(text, changed, lambda line: line.partition(":")[0], "{}:{}:")


def change_token_secrets(text: str, changed: Mapping[str, str | None]) -> str:
    """Return the text with the given secrets set, by token ID. None removes an entry."""
    return _changed(text, changed, lambda line: "".join(line.split()[:1]), "{} {}")


def _changed(text: str, changed: Mapping[str, str | None], name_of: Callable[[str], str], form: str) -> str:
    """Insert, replace or remove entries in sort order, preserving all other lines."""
    mark, text = split_mark(text)
    end = line_end(text)
    lines = [line for line in split_lines(text) if name_of(line.strip()) not in changed]
    if lines and not lines[-1].endswith(ENDS):
        lines[-1] += end
    for name, value in sorted(changed.items()):
        if value is not None:
            place = max((n for n, line in enumerate(lines, 1) if name_of(line.strip()) < name), default=0)
            lines.insert(place, form.format(name, value) + end)
    return mark + "".join(lines)


def parse_token_secrets(text: str) -> dict[str, str]:
    """``priv/token.cfg``: full token id -> secret. Malformed lines are skipped with a warning."""
    found = {}
    for number, line in enumerate(split_mark(text)[1].splitlines(), 1):
        if not line.strip():
            continue
        match = _TOKEN_LINE.fullmatch(line.strip())
        if match is None:
            _log.warning("file 'priv/token.cfg' line %d is no token with its secret, skipped", number)
            continue
        found[match[1]] = match[2]
    return found


def token_digest(credential: str) -> str:
    """Return a value that identifies ``ID=SECRET``, and cannot be used to authenticate."""
    return hashlib.sha256(credential.encode(errors="surrogatepass")).hexdigest()


def token_matches(stored: dict[str, str], token_id: str, value: str) -> bool:
    """Whether ``value`` is the token's secret."""
    expected = stored.get(token_id, "")
    return bool(expected) and hmac.compare_digest(expected.encode(), value.encode())
