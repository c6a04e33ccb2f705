"""Receives the stream of ``pvesm import tcp://...``, which Proxmox VE sends in an insecure migration."""

from __future__ import annotations

import errno
import ipaddress
import socket

from quorate.base.errors import ClusterError, raising
from quorate.base.settings import Settings
from quorate.cluster.tunnel import migration_ip
from quorate.guests.migration.vm.exports import PORTS
from quorate.node.host import Host
from quorate.storage.names import StorageError


def accept_stream(settings: Settings, place: str, timeout: float) -> socket.socket:
    """Listen on this node's address ``place``, or on the one in that network; print address and port.

    Returns the first connection. Raises StorageError.
    """
    with raising(StorageError, ClusterError, ValueError):
        text = migration_ip(Host(settings=settings), place) if "/" in place else place.strip("[]")
        address = ipaddress.ip_address(text)
    family = socket.AF_INET6 if address.version == 6 else socket.AF_INET
    for port in PORTS:
        try:
            with socket.create_server((str(address), port), family=family, backlog=1) as listener:
                print(address, port, sep="\n", flush=True)
                listener.settimeout(timeout)
                client = listener.accept()[0]
        except OSError as err:
            if err.errno == errno.EADDRINUSE:
                continue
            raise StorageError(
                f"unable to receive on {address}: {err.strerror or 'nobody connected'}"
            ) from err
        client.settimeout(None)
        client.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)  # notices a sender that has lost power
        return client
    raise StorageError(f"unable to receive on {address}: the ports {PORTS[0]} to {PORTS[-1]} are in use")
