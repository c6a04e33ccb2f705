"""A container's config as one mapping with its raw ``lxc.*`` lines, for `core.config.comparison`. Pure."""

from __future__ import annotations

import re
from typing import Final

from quorate.config.guest import GuestFile
from quorate.config.keyvalue import KeyValues
from quorate.guests.lxc.config.changes import coming
from quorate.guests.lxc.config.options import add_raw_entry, raw_entries, section_values, set_value

RAW: Final = "lxc.*"
"""Holds all raw lines but the `IMAGE_KEYS`. They are one value because their order matters."""
IMAGE_KEYS: Final = {
    "lxc.init.cwd": re.compile(r"/[^\x00-\x1f\x7f]*"),
    "lxc.init.uid": re.compile(r"[0-9]{1,10}"),
    "lxc.init.gid": re.compile(r"[0-9]{1,10}"),
    "lxc.init.groups": re.compile(r"[0-9]{1,10}(,[0-9]{1,10})*"),
    "lxc.signal.halt": re.compile(r"SIG[A-Z0-9+-]{2,12}|[0-9]{1,2}"),
}
"""The raw lines that any user gets from an OCI image, with their values. They grant nothing on the node."""


def compared_values(section: KeyValues) -> dict[str, str]:
    return section_values(section) | _raw_values(section)


def effective_values(file: GuestFile) -> dict[str, str]:
    """Like `compared_values`, with the pending changes applied: a revocation may still be pending."""
    return coming(file) | _raw_values(file.current)


def set_compared(section: KeyValues, key: str, value: str | None) -> None:
    """Set or (None) remove a key of `compared_values`. Raises ValueError."""
    if key != RAW and key not in IMAGE_KEYS:
        set_value(section, key, value)
        return
    section.lines[:] = [line for line in section.lines if key not in _raw_values(KeyValues([line]))]
    if value is not None:
        for entry in _entries(value) if key == RAW else [(key, value)]:
            add_raw_entry(section, *entry)


def changed_raw_keys(old: str | None, new: str | None) -> list[str]:
    """Return the keys in which two values of `RAW` differ; all keys if only their order does."""
    before, after = set(_entries(old)), set(_entries(new))
    return sorted({key for key, _ in before ^ after or before})


def _raw_values(section: KeyValues) -> dict[str, str]:
    values, lines = {}, []
    for key, value in raw_entries(section):
        if key in IMAGE_KEYS and IMAGE_KEYS[key].fullmatch(value):
            values[key] = value
        else:
            lines.append(f"{key}={value}")
    return values | ({RAW: "\n".join(lines)} if lines else {})


def _entries(value: str | None) -> list[tuple[str, str]]:
    return [line.partition("=")[::2] for line in value.split("\n")] if value else []
