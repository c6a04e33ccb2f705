"""Compares a guest's config with the one that an operation would write, for both guest types. Pure.

`nodes.guest.config_rights` authorizes the differences; rollback and restore apply its refusals.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from quorate.config.keyvalue import KeyValues

_MANAGED: Final = re.compile(
    r"lock|parent|snapstate|snaptime|digest|meta|vmgenid|unused\d+"
    r"|vmstate|runningmachine|runningcpu|running-nets-host-mtu"
)


class Difference(NamedTuple):
    """None: the option is not set."""

    key: str
    old: str | None
    new: str | None


class Refusal(NamedTuple):
    """A stored option that is not restored."""

    key: str
    reason: str
    fallback: str | None
    """The value that it gets instead; None: it is left out."""

    @property
    def warning(self) -> str:
        return f"'{self.key}' is not restored: {self.reason}"


Review = Callable[[Mapping[str, str], Mapping[str, str]], Sequence[Refusal]]
"""Takes the old and the new config, and returns the changes that the caller may not make."""


def differences(
    old: Mapping[str, str], new: Mapping[str, str | None], sent: Collection[str] = ()
) -> Iterator[Difference]:
    """Yield the options that are added, changed or removed, and the keys ``sent`` even if they are equal."""
    for key in dict.fromkeys((*sent, *new, *old)):
        if key in sent or old.get(key) != new.get(key):
            yield Difference(key, old.get(key), new.get(key))


def settings_only(conf: Mapping[str, str]) -> dict[str, str]:
    """Return a config without the keys that rollback, restore and clone manage themselves."""
    return {key: value for key, value in conf.items() if not _MANAGED.fullmatch(key)}


def with_fallbacks(conf: Mapping[str, str], refusals: Iterable[Refusal]) -> dict[str, str]:
    """Return the config that is written in place of ``conf``."""
    merged = {**conf, **{refusal.key: refusal.fallback for refusal in refusals}}
    return {key: value for key, value in merged.items() if value is not None}


def set_plain(section: KeyValues, key: str, value: str | None) -> None:
    """Set or (None) remove an option that is stored as one line."""
    if value is None:
        section.values.pop(key, None)
    else:
        section.values[key] = value
