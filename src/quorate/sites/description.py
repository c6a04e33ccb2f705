"""What one site tells the other about a guest, and which of its options travel. Pure.

Both ends apply the same lists: the owner to report what stays behind, the standby because it trusts nothing.
No option that travels names a file, a device or a program of the node.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from dataclasses import field
from typing import Any, Final, NamedTuple

from quorate.base.dataclass import dataclass
from quorate.config.guest import GuestFile
from quorate.guests.core.config.comparison import settings_only
from quorate.schema.properties import properties
from quorate.sites import messages
from quorate.sites.kinds.table import KINDS

MAX_DISKS: Final = 64
MAX_DISK_SIZE: Final = 64 << 40
MAX_OPTIONS: Final = 256
MAX_TEXT: Final = 64 << 10
"""Characters of all options together, and of the firewall's rules."""
DEFERRED: Final = ("onboot", "protection")
"""A standby's config gets these only with the takeover: it must not start, and root may destroy it."""

_DISK_OPTIONS: Final = re.compile(
    r"(?:m?bps|iops)\w*|aio|backup|cache|detect_zeroes|discard|efitype|iothread|model|ms-cert"
    r"|pre-enrolled-keys|product|queues|[rw]error|replicate|ro|serial|snapshot|ssd|vendor|version|wwn"
    r"|acl|keepattrs|mountoptions|mp|quota"
)
_NAME: Final = re.compile(r"[A-Za-z][\w.-]{0,63}", re.ASCII)
_NUMBER: Final = re.compile(r"0|[1-9][0-9]{0,8}")
_MULTILINE: Final = ("description", "env")


class Disk(NamedTuple):
    key: str
    size: int
    storage: str
    """The name at the owner's site, which only selects an entry of the standby's storage map."""
    options: str


@dataclass(frozen=True, slots=True, kw_only=True)
class Description:
    kind: str
    vmid: int
    """At the owner's site. The standby gets it if it is free."""
    options: Mapping[str, str]
    disks: Mapping[str, Disk] = field(default_factory=dict)
    """By number."""
    firewall: str = ""
    is_filtered: bool = False
    """The ``firewall`` is in effect at the owner's site."""
    is_running: bool = False
    dropped: tuple[str, ...] = ()
    """The options that stay behind."""

    def to_json(self) -> dict[str, Any]:
        return {
            "kind": self.kind,
            "vmid": self.vmid,
            "options": dict(self.options),
            "disks": {number: [*disk] for number, disk in self.disks.items()},
            "firewall": self.firewall,
            "is_filtered": self.is_filtered,
            "is_running": self.is_running,
            "dropped": [*self.dropped],
        }

    @classmethod
    def from_json(cls, values: Mapping[str, Any]) -> Description:
        """Read one that this site has stored."""
        disks = {number: Disk(*disk) for number, disk in values["disks"].items()}
        return cls(**{**values, "disks": disks, "dropped": tuple(values["dropped"])})

    @property
    def is_privileged(self) -> bool:
        return KINDS[self.kind].is_privileged(self.options)


def describe(kind: str, file: GuestFile, disks: Mapping[str, Disk]) -> Description:
    """Describe a config. ``disks``: those that are sent, whose options are still the whole value."""
    values, sent = KINDS[kind].options(file.current), {disk.key for disk in disks.values()}
    options, dropped = {}, KINDS[kind].further_dropped(file.current)
    for key, value in values.items():
        if key not in sent and (key in ("meta", "vmgenid") or settings_only({key: value})):
            if (portable := KINDS[kind].portable(key, value)) is not None:
                options[key] = portable
            else:
                dropped.append(key)
    portable_disks = {}
    for number, disk in disks.items():
        parts = disk_options(disk.options).split(",")
        if refused := _refused_parts(kind, disk.key, parts):
            dropped.append(f"{disk.key} ({', '.join(part.partition('=')[0] for part in refused)})")
        portable_disks[number] = disk._replace(options=",".join(p for p in parts if p not in refused))
    return Description(
        kind=kind,
        vmid=file.vmid or 0,
        options=options,
        disks=portable_disks,
        dropped=tuple(sorted(dropped)),
    )


def accept(values: object) -> Description:
    """Parse the other site's description, and drop the options that this site refuses. Raises ValueError."""
    given = messages.mapping(values)
    if (kind := given["kind"]) not in KINDS:
        raise ValueError("unknown type of guest")
    offered, firewall = messages.mapping(given["options"], MAX_OPTIONS), given["firewall"]
    texts = [*offered, *offered.values(), firewall]
    if not all(isinstance(text, str) and _is_unicode(text) for text in texts):
        raise ValueError("options and rules must be text")
    if max(sum(map(len, texts)) - len(firewall), len(firewall)) > MAX_TEXT:
        raise ValueError(f"the options, or the firewall's rules, have more than {MAX_TEXT} characters")
    disks = dict(_accepted_disks(kind, given["disks"]))
    if len(keys := {disk.key for disk in disks.values()}) < len(disks) or not disks:
        raise ValueError("there must be disks, each with a key of its own")
    options = {
        key: value
        for key, value in offered.items()
        if key not in keys and KINDS[kind].portable(key, value) == value and _is_valid(kind, key, value)
    }
    refused = messages.notes(sorted(offered.keys() - options.keys()))
    return Description(
        kind=kind,
        vmid=messages.natural(given["vmid"], 999_999_999),
        options=options,
        disks=disks,
        firewall=firewall,
        is_filtered=given.get("is_filtered") is True,
        is_running=given["is_running"] is True,
        dropped=tuple(sorted({*messages.notes(given["dropped"]), *refused})),
    )


def nics_of(options: Mapping[str, str]) -> dict[str, str]:
    return {key: value for key, value in options.items() if re.fullmatch(r"net\d+", key)}


def disk_options(value: str, *, portable: bool = True) -> str:
    """Return the options of a disk that travel, or else the others that do not depend on its volume."""
    options = properties(value, "file")
    return ",".join(
        f"{key}={text}"
        for key, text in sorted(options.items())
        if bool(_DISK_OPTIONS.fullmatch(key)) == portable and key not in ("file", "volume", "size", "format")
    )


def _accepted_disks(kind: str, values: object) -> Iterator[tuple[str, Disk]]:
    for number, (key, size, storage, options) in messages.mapping(values, MAX_DISKS).items():
        if not (_NUMBER.fullmatch(number) and key in KINDS[kind].disk_keys and _NAME.fullmatch(storage)):
            raise ValueError("a disk has an invalid number, key or storage")
        is_plain = len(options) <= 1024 and options == disk_options(options)
        if not (is_plain and _is_valid_disk(kind, key, options)):
            raise ValueError(f"'{key}' has invalid options")
        if not messages.natural(size, MAX_DISK_SIZE):
            raise ValueError(f"'{key}' has no size")
        yield number, Disk(key, size, storage, options)


def _refused_parts(kind: str, key: str, parts: list[str]) -> list[str]:
    """Return the options that would fail every run. A start ignores those that belong to another bus."""
    if parts == [""] or _is_valid_disk(kind, key, ",".join(parts)):
        return []
    required = [part for part in parts if part.startswith("mp=")]
    others = (part for part in parts if part not in required)
    return [part for part in others if not _is_valid_disk(kind, key, ",".join([*required, part]))]


def _is_valid_disk(kind: str, key: str, options: str) -> bool:
    return _is_valid(kind, key, f"any:vm-100-disk-0,{options}".rstrip(","))


def _is_valid(kind: str, key: str, value: str) -> bool:
    if key not in _MULTILINE and not (value.isprintable() and value == value.strip() and value):
        return False
    return KINDS[kind].is_valid(key, value)


def _is_unicode(text: str) -> bool:
    return re.search("[\ud800-\udfff]", text) is None
