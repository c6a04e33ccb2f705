"""Sends a filtered VM's tracked connections to the target while the VM is paused."""

from __future__ import annotations

from collections.abc import Callable

from quorate.firewall.state import State, read_json
from quorate.guests.migration.protocol import MigrationError, UnreachableError
from quorate.guests.migration.tunnel import Tunnel
from quorate.node.host import Host


def is_filtered(host: Host, vmid: int) -> bool:
    tables = read_json(State(host.settings).loaded).get("tables", {})
    return any(port.startswith(f"tap{vmid}i") for table in tables.values() for port in table["ports"])


def send_connections(host: Host, vmid: int, tunnel: Tunnel, say: Callable[[str], None]) -> None:
    """A failure is a warning, since most connections recover. Raises UnreachableError."""
    from quorate.firewall.connections import MAX_CONNECTIONS, export_connections

    try:
        entries = export_connections(vmid)
        taken = tunnel.ask("connections", {"entries": entries[:MAX_CONNECTIONS]}) if entries else 0
    except UnreachableError:
        raise
    except (OSError, MigrationError) as err:
        host.out.warning(f"the firewall's connections were not copied, so idle ones may stall: {err}")
        return
    say(f"copied {taken} of {len(entries)} tracked connections")


def receive_connections(vmid: int, entries: list[str]) -> int:
    """Raises MigrationError."""
    from quorate.firewall.connections import import_connections

    try:
        return import_connections(vmid, entries)
    except OSError as err:
        raise MigrationError(f"the target's kernel refused them: {err}") from err
