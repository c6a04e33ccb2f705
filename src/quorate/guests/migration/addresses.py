"""Chooses the transport and the target address of a migration (guests 10.2)."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import field
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.errors import ClusterError
from quorate.base.process.commands import CommandError
from quorate.cluster.remote import Remote
from quorate.cluster.tunnel import migration_ip, parse_ip
from quorate.config import datacenter
from quorate.config.lines import decode
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.migration.tunnel import ALIVE
from quorate.node.host import Host

TYPES: Final = ("secure", "insecure", "tls")
CONNECT_SECONDS: Final = 30.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Usual:
    """The migration defaults in datacenter.cfg."""

    type: str = "secure"
    network: str | None = None
    speeds: Mapping[str, float] = field(default_factory=dict)
    """Limits in KiB/s, by operation."""

    @classmethod
    def of(cls, host: Host) -> Usual:
        try:
            options, _ = datacenter.parse(decode(host.cfs.read(datacenter.FILE)))
        except FileNotFoundError:
            return cls()
        migration, speeds = options.get("migration"), options.get("bwlimit")
        values = migration if isinstance(migration, dict) else {}
        return cls(
            type=str(values.get("type", "secure")),
            network=values.get("network"),
            speeds=speeds if isinstance(speeds, dict) else {},
        )


def target_address(host: Host, node: str, network: str | None) -> str:
    """Return the target's address for all migration traffic. Raises MigrationError.

    With a migration network, both nodes need exactly one address in it, or traffic would take another route.
    """
    try:
        address = host.node_ip(node)
        if network is None:
            return address
        migration_ip(host, network)
    except ClusterError as err:
        raise MigrationError(str(err).removeprefix("could not get migration ip: ")) from err
    words = ["pvecm", "mtunnel", "-migration_network", network, "-get_migration_ip"]
    found = parse_ip(run_on(host, node, address, words))
    if found is None:
        raise MigrationError(f"failed to get ip for node '{node}' in network '{network}'")
    return found


def check_connection(host: Host, node: str, address: str) -> None:
    """Check that root can log in to the target without a password. Raises MigrationError."""
    try:
        run_on(host, node, address, ["/bin/true"])
    except MigrationError as err:
        raise MigrationError(
            f"Can't connect to destination address ({address}) using public key authentication: {err}"
        ) from err


def run_on(host: Host, node: str, address: str, words: list[str]) -> str:
    """Return the output of a short command on a node. Raises MigrationError."""
    try:
        return Remote(host, node, address, ALIVE).run(*words, timeout=CONNECT_SECONDS).stdout
    except CommandError as err:
        said = err.stderr.strip().splitlines()
        raise MigrationError(said[-1] if said else str(err)) from err
