"""The join token format, which lets one node join without root's password, and link selection. Pure.

A token holds what the joining node needs to establish trust: member addresses, the cluster's links and the
CA's fingerprint.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
import ipaddress
import json
import zlib
from collections.abc import Iterable, Mapping
from dataclasses import asdict, field
from typing import Any, Final

from quorate.base.dataclass import dataclass
from quorate.base.errors import QuorateError

PREFIX: Final = "QUORATE1."
"""Identifies a token; the number is the format version."""
MAX_TEXT: Final = 16 * 1024
_BROKEN: Final = "this is no join token, or not all of it: 'pvecm token create' on a member prints one line"


class JoinTokenError(QuorateError):
    """The token is malformed or does not match this node's networks."""


@dataclass(frozen=True, slots=True, kw_only=True)
class MemberAddress:
    """``pin``: fingerprint of the certificate that its API shows, where the cluster's CA did not sign it."""

    address: str
    pin: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class JoinToken:
    """``links``: a member's address on each; ``ca``: SHA-256 of the CA's certificate; ``ends``: epoch."""

    token_id: str
    secret: str = field(repr=False)
    cluster: str
    ends: int
    ca: str
    members: tuple[MemberAddress, ...]
    links: Mapping[int, str] = field(default_factory=dict)

    def to_text(self) -> str:
        """One line without blanks, which survives copying."""
        packed = zlib.compress(json.dumps(asdict(self), separators=(",", ":")).encode(), 9)
        return PREFIX + base64.urlsafe_b64encode(packed).decode("ascii").rstrip("=")


def read_token(text: str) -> JoinToken:
    """Parse a token, even if line-wrapped by mail. Raises JoinTokenError, which never quotes the text."""
    joined = "".join(text.lstrip("\ufeff").split())
    if not joined.startswith(PREFIX) or len(joined) > MAX_TEXT:
        raise JoinTokenError(_BROKEN)
    encoded = joined.removeprefix(PREFIX)
    try:
        packed = base64.urlsafe_b64decode(encoded + "=" * (-len(encoded) % 4))
        unpacker = zlib.decompressobj()
        found: dict[str, Any] = json.loads(unpacker.decompress(packed, MAX_TEXT))
        members = tuple(MemberAddress(**member) for member in found.pop("members"))
        links = {int(number): str(address) for number, address in found.pop("links").items()}
        return JoinToken(**found, members=members, links=links)
    except (binascii.Error, zlib.error, ValueError, TypeError, KeyError, AttributeError) as err:
        raise JoinTokenError(_BROKEN) from err


def digest(secret: str) -> str:
    """Hash a secret for storage. Secrets are long and random, so a fast hash is enough."""
    return hashlib.sha256(secret.encode()).hexdigest()


def own_links(links: Mapping[int, str], own: Iterable[str]) -> dict[int, str]:
    """Pick, per link, the only local address in the member's network. ``own``: addresses in CIDR form.

    Raises JoinTokenError without a unique match, as for links given by host name. With a single link the
    result is empty instead, which selects the address of the node's name.
    """
    interfaces = [ipaddress.ip_interface(text) for text in own]
    found: dict[int, str] = {}
    unclear = []
    for number, address in sorted(links.items()):
        matching = {str(each.ip) for each in interfaces if _is_in(address, each)}
        if len(matching) == 1:
            found[number] = matching.pop()
        else:
            count = "no address" if not matching else "several addresses"
            unclear.append(f"link{number}: this node has {count} in the network of '{address}'")
    if not unclear:
        return found
    if len(links) == 1:
        return {}
    missing = " ".join(f"--link{number} ADDRESS" for number in links)
    raise JoinTokenError("\n".join([*unclear, f"Name this node's addresses: {missing}"]))


def _is_in(address: str, interface: ipaddress.IPv4Interface | ipaddress.IPv6Interface) -> bool:
    try:
        return ipaddress.ip_address(address) in interface.network
    except ValueError:
        return False
