"""Makes the target prove that its shared storages are the source's, and not copies of them."""

from __future__ import annotations

import shlex
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from typing import Final

from quorate.base.process.commands import CommandError
from quorate.cluster.remote import Remote
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.migration.tunnel import ALIVE
from quorate.node.host import Host
from quorate.storage.identity.proof import Challenge, challenge
from quorate.storage.names import StorageError, VolumeName, parse_volume_id
from quorate.storage.storages import Storages

TIMEOUT: Final = 120.0
"""Seconds for the target's response, which may include mounting a share."""
_BEGIN: Final = "-- storage proof --"
"""Shell startup files may print before it."""


def require_same_storage(
    host: Host, node: str, address: str, volids: Iterable[str], *, in_use: Collection[str]
) -> None:
    """Raise MigrationError unless ``node`` sees the same storages for these disks.

    A storage that fails on this node is only a warning, unless the guest has a disk on it ``in_use``:
    a stopped guest must be able to leave such a node.
    """
    storages, disks = Storages(host), dict[str, dict[str, VolumeName]]()
    for volid in volids:
        with suppress(StorageError):  # a path, or a volume that no driver of this node can have opened
            name, file = parse_volume_id(volid)
            driver = storages.driver(name)
            volume = driver.parse_name(file)
            if driver.storage.shared and volume.content == "images" and "-cloudinit" not in file:
                disks.setdefault(name, {})[volid] = volume
    for name, volumes in disks.items():
        try:
            prove_storage(host, node, address, name, list(volumes.values()))
        except StorageError as err:
            text = f"node '{host.node}' cannot check that node '{node}' sees the same storage '{name}': {err}"
            if not volumes.keys().isdisjoint(in_use):
                raise MigrationError(f"{text}. Repair the storage, or stop the guest first") from err
            host.out.warning(text)


def prove_storage(host: Host, node: str, address: str, name: str, volumes: Sequence[VolumeName] = ()) -> None:
    """Raise MigrationError unless ``node`` sees the same shared storage; StorageError if it fails here."""
    with challenge(Storages(host).driver(name), volumes) as proof:
        if proof is not None:
            _prove(Remote(host, node, address, ALIVE), name, proof)


def _prove(target: Remote, name: str, proof: Challenge) -> None:
    # The first attempt saves starting pvesm where the storage is active. The pause outlasts SMB's cache.
    for activation in ("", f"pvesm list {shlex.quote(name)} >/dev/null; sleep 1"):
        script = f"{activation}\necho '{_BEGIN}'\n({proof.script}\n) 2>/dev/null\nexit 0"
        try:
            result = target.run("sh", "-c", shlex.quote(script), timeout=TIMEOUT)
        except CommandError as err:
            reason = err.stderr.strip() or err.reason
            raise MigrationError(
                f"unable to check storage '{name}' on node '{target.node}': {reason}"
            ) from err
        difference = proof.difference(result.stdout.partition(_BEGIN)[2].strip())
        if difference is None:
            if proof.weakness:
                target.host.out.warning(f"storage '{name}': {proof.weakness}")
            return
    cause = "".join(f" ({line})" for line in result.stderr.strip().splitlines()[-1:])
    raise MigrationError(
        f"node '{target.node}' does not see the same storage '{name}' as node '{target.host.node}':"
        f" {difference}{cause}. Compare 'pvesm status', mounts and disks of both nodes"
    )
