"""Copies a disk that is not being written, by piping an export to an import over SSH (guests 10.1)."""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable
from typing import Final

from quorate.base.process.commands import CommandError, own_command
from quorate.cluster.remote import Remote
from quorate.guests.core.volumes.stream import Meter, StreamError, pipe
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.migration.routes import Route, file_route
from quorate.guests.migration.tunnel import ALIVE
from quorate.guests.qemu.config.drives import Drive
from quorate.node.host import Host
from quorate.storage.stall import StalledError

FORMATS: Final = {"qcow2": "qcow2+size", "vmdk": "vmdk+size", "raw": "raw+size", "subvol": "tar+size"}
"""By image format, the stream format that every version imports."""
QUERY_TIMEOUT: Final = 120.0
"""For SSH and two starts of pvesm on a busy target."""
LEGACY_FINISH_TIMEOUT: Final = 2 * 3600.0
"""After the last byte of a ``+size`` stream, the target silently flushes and checks the whole image."""

_PVESM: Final = "pvesm"
"""On the target, where its directory depends on how quorate was installed."""
_IMPORTED: Final = re.compile(r"^successfully imported '(.*)'$", re.MULTILINE)


def copy_disk(
    host: Host,
    volume: str,
    storage: str,
    *,
    node: str,
    address: str,
    speed: int,
    say: Callable[[str], None],
    route: Route | None = None,
    allow_rename: bool = True,
    snapshot: str | None = None,
    base: str | None = None,
) -> str:
    """Copy a volume to a storage of another node; return its volume ID there, where it is flushed.

    ``speed``: bytes per second, 0 for no limit. ``route``: None between two directories. Raises
    MigrationError, also if the transfer stalls. An exception from a signal handler stops both ends, and the
    target deletes the partial volume. ``snapshot``, ``base``: as in `Transfer`; the target has the ``base``.
    """
    route = route or file_route(volume, storage)
    ssh = Remote(host, node, address, ALIVE).argv()
    try:
        supported = route.streams if base else _import_formats(host, ssh) or FORMATS.values()
        form = next((form for form in route.streams if form in supported), None)
        if form is None:
            raise MigrationError(f"node '{node}' cannot import format {route.streams[0]}: upgrade it first")
        if form.endswith("+size") and form != route.streams[0]:
            say(f"node '{node}' cannot import sparse streams: sending '{volume}' in full")
        if speed:
            say(f"using a bandwidth limit of {speed} bytes per second for transferring '{volume}'")
        is_cloud_init = Drive(volume).is_cloud_init
        options = [form, "-", "-with-snapshots", str(int(route.with_snapshots))]
        options += [*(("-snapshot", snapshot) if snapshot else ()), *(("-base", base) if base else ())]
        send = [*own_command("commands.pvesm.main"), "export", volume, *options]
        receive = [
            *ssh,
            _PVESM,
            "import",
            shlex.quote(route.volume),
            *options,
            "-allow-rename",
            str(int(allow_rename and not is_cloud_init)),  # only its name makes it a cloud-init drive
        ]
        meter = Meter(volume, say)
        finish_timeout = None if form.endswith("+sparse") else LEGACY_FINISH_TIMEOUT
        try:
            output = pipe(send, receive, speed, meter, finish_timeout)
        except StreamError as err:
            if not (is_cloud_init and "already exists" in str(err)):
                raise
            # It holds only generated data. pvesm refuses a volume that a guest on that node has or uses.
            say(f"replacing the leftover cloud-init volume '{route.volume}' on node '{node}'")
            host.run([*ssh, _PVESM, "free", shlex.quote(route.volume)], timeout=QUERY_TIMEOUT)
            output = pipe(send, receive, speed, meter, finish_timeout)
        imported = _IMPORTED.search(output)
        if imported is None:
            raise MigrationError("unable to get ID of the migrated volume")
    except (CommandError, MigrationError, StalledError, StreamError) as err:
        raise MigrationError(
            f"storage migration for '{volume}' to storage '{storage}' failed - {err}"
        ) from err
    say(f"sent {meter.sent} bytes ({meter.summary()}) for '{volume}' as {form}")
    return imported[1]


def _import_formats(host: Host, ssh: list[str]) -> list[str]:
    """Query the stream formats of the target; none if its pvesm predates the option. Raises CommandError."""
    query = f"{_PVESM} apiinfo --formats 1 2>/dev/null || {_PVESM} apiinfo"
    listed = re.search(r"^FORMATS (.*)$", host.run([*ssh, query], timeout=QUERY_TIMEOUT).stdout, re.MULTILINE)
    return listed[1].split() if listed else []
