"""Lets this node reach a server that is about to be configured, before an automatic rule exists for it."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from quorate.base.lock import LockTimeoutError, file_lock
from quorate.config.backup.repository import remote_address
from quorate.firewall.endpoints import SERVER_KEYS, split_endpoint
from quorate.firewall.state import State
from quorate.node.host import Host
from quorate.schema.formats import is_ip, split_list

SECONDS: Final = 600
"""Enough for a setup that asks for passwords."""


def allow_servers(host: Host, options: Mapping[str, object]) -> None:
    """Call `allow_server` for the servers in a storage's options."""
    if address := remote_address(options):
        allow_server(host, address.host)
    for key in SERVER_KEYS:
        for server in split_list(str(options.get(key) or "")):
            allow_server(host, server)


def allow_server(host: Host, server: str) -> None:
    """Accept connections to ``HOST[:PORT]`` for a while, unless a user's rule blocks them.

    Does nothing without a firewall. Failures are left to the connection attempt that follows.
    """
    if not State(host.settings).boot_script.exists():
        return
    from quorate.firewall.compiler.ruleset import HOST, TABLE
    from quorate.firewall.loader import LOCK_SECONDS

    name = split_endpoint(server)[0]
    with suppress(OSError, LockTimeoutError):
        for address in filter(is_ip, [name] if is_ip(name) else host.lookup(name)):
            where = f"element {HOST} {TABLE} temporary{6 if ':' in address else 4}"
            # Adding an element that exists does not restart its timeout
            renew = f"add {where} {{ {address} }}; delete {where} {{ {address} }}"
            # A replacement of the table that is in progress would drop it
            with file_lock(State(host.settings).lock, LOCK_SECONDS, mode=0o600):
                host.run(["nft", f"{renew}; add {where} {{ {address} timeout {SECONDS}s }}"], check=False)
