"""Where and how to connect for a realm's ``server1`` or ``server2``. Pure.

A server may be a URL. ``ldap3`` must not see that: it lets the scheme override the TLS that it was asked for.
"""

from __future__ import annotations

import re
from contextlib import suppress
from ipaddress import ip_address
from typing import Final, NamedTuple
from urllib.parse import urlsplit

from quorate.access.ldap.options import LdapError, LdapRealm

SERVER_KEYS: Final = ("server1", "server2")
ONLY_ADDRESS: Final = (
    "must be a host name or an IP address: set the protocol with 'mode', the port with 'port'"
)


class Endpoint(NamedTuple):
    host: str
    port: int
    mode: str


def is_address(server: str) -> bool:
    try:
        ip_address(server)
    except ValueError:
        return re.fullmatch(r"[\w.-]+", server) is not None
    return True


def is_acceptable(realm: LdapRealm, server: str) -> bool:
    """Return whether the API takes this server: an address, or a URL that 0.4 already used safely."""
    try:
        return is_address(server) or parse_endpoint(realm, server).mode in (realm.mode, "ldaps")
    except LdapError:
        return False


def parse_endpoint(realm: LdapRealm, server: str) -> Endpoint:
    """Return an endpoint that has TLS if the realm's mode or the scheme asks for it. Raises LdapError."""
    mode = realm.mode
    if is_address(server) or (mode == "ldap" and server.lower().startswith("ldapi://")):
        return Endpoint(server, realm.port, mode)
    modes = {"": mode, "ldaps": "ldaps", "ldap": "ldap" if mode == "ldap" else "ldap+starttls"}
    with suppress(ValueError):
        url = urlsplit(server if "://" in server else f"//{server}")
        if url.scheme in modes and url.hostname and is_address(url.hostname):
            return Endpoint(url.hostname, url.port or realm.port, modes[url.scheme])
    raise LdapError(f"the server '{server}' of realm '{realm.name}' {ONLY_ADDRESS}")
