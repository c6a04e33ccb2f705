"""Which connections have reported a node as on while it ran: ``nodes/NODE/fence_proofs``.

Some agents answer "off" for an outlet that does not exist, so "off" alone proves nothing. The file has one
digest per line, which changes with the connection's options. Everything raises CfsError.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable

from quorate.cfs.client import Cfs
from quorate.config.availability.fence import Connection, FenceConfig, is_secret


def unproven(cfs: Cfs, config: FenceConfig, node: str) -> list[Connection]:
    """Return the node's connections that have never reported it as on."""
    if config.blocker(node) is not None or not (connections := config.connections_of(node)):
        return []
    try:
        known = cfs.read(_path(node)).split()
    except FileNotFoundError:
        known = []
    return [each for each in connections if _digest(config, each) not in known]


def record_proofs(cfs: Cfs, config: FenceConfig, node: str, connections: Iterable[Connection]) -> None:
    """Replace the node's record."""
    cfs.make_directory(f"nodes/{node}")
    cfs.write(_path(node), b"".join(_digest(config, each) + b"\n" for each in connections))


def _digest(config: FenceConfig, connection: Connection) -> bytes:
    device = config.devices[connection.device]
    options = sorted(
        item for item in {**device.options, **connection.options}.items() if not is_secret(item[0])
    )
    return hashlib.sha256(ascii((device.agent, options)).encode()).hexdigest().encode()


def _path(node: str) -> str:
    return f"nodes/{node}/fence_proofs"
