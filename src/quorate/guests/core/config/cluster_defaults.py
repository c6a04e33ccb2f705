"""What datacenter.cfg decides about the options of every guest type: MAC prefix and tag style."""

from __future__ import annotations

import secrets
from collections.abc import Mapping

from quorate.config import datacenter
from quorate.config.lines import decode
from quorate.node.host import Host
from quorate.schema.formats import split_list


def new_mac(host: Host) -> str:
    """Return a random MAC address with the cluster's prefix."""
    given = str(_options(host).get("mac_prefix", datacenter.DEFAULT_MAC_PREFIX)).upper().split(":")
    return ":".join([*given, *(f"{secrets.randbelow(256):02X}" for _ in range(6 - len(given)))])


def styled_tags(host: Host, tags: str) -> str:
    """Return the tags without duplicates, in the case and order of the datacenter's ``tag-style``."""
    option = _options(host).get("tag-style")
    style = option if isinstance(option, dict) else {}
    unique = dict.fromkeys(split_list(tags if style.get("case-sensitive") else tags.lower()))
    return ";".join(unique if style.get("ordering") == "config" else sorted(unique))


def _options(host: Host) -> Mapping[str, object]:
    try:
        return datacenter.parse(decode(host.cfs.read(datacenter.FILE)))[0]
    except FileNotFoundError:
        return {}
