"""Recognizes an RBD storage by its cluster's fsid and its pool's ID, which Ceph never reuses.

Asking Ceph is slow, so a node keeps the response until the monitors' addresses change or it asks again.
"""

from __future__ import annotations

import errno
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from quorate.base.records import Record
from quorate.base.settings import Settings
from quorate.config.storage import Storage
from quorate.storage.backends.ceph.client import parse_json, storage_client
from quorate.storage.identity import guest_disks, records
from quorate.storage.identity.records import Identity, WrongStorageError
from quorate.storage.names import StorageError
from quorate.storage.tools import ToolError

if TYPE_CHECKING:
    from quorate.node.host import Host

QUERY: Final = ("osd", "dump", "--format", "json")
"""Arguments of ``ceph``. The capability ``profile rbd`` allows it."""
OBSERVED: Final = "/run/quorate-storage/pools"


def verify(host: Host, name: str, storage: Storage, *, fresh: bool) -> None:
    """Raise WrongStorageError if guests' disks are in another pool. Record a pool that is not known yet."""
    settings = host.settings
    if not records.is_current(settings, name, storage):
        return
    known = records.read(settings, host.node, name, storage)
    if known is not None and not fresh and _observed(settings, name, storage) == known.id:
        return
    present = _query(settings, name, storage)
    if not present or (known is not None and known.id == present):
        return
    if known is not None and guest_disks.expected(settings, host.node, name, storage):
        problem = _describe(name, storage, known.id, present)
        raise WrongStorageError(f"unable to activate storage '{name}' - {problem}")
    with suppress(StorageError):  # no quorum; the next activation tries again
        records.write(host.cfs, host.node, name, storage, Identity(present))


def accept(host: Host, name: str, storage: Storage) -> None:
    """Make the pool that this node reaches now the storage. Raises StorageError."""
    if not (present := _query(host.settings, name, storage)):
        raise StorageError(f"Ceph shows the storage's user no pool '{records.source(storage)}'")
    records.write(host.cfs, host.node, name, storage, Identity(present))


def known_mismatch(settings: Settings, name: str, storage: Storage) -> str | None:
    """Describe a wrong pool that the last activation has found. Does not contact Ceph."""
    known, values = records.read(settings, "", name, storage), _observation(settings, name, storage)
    if known is None or values.get("expected") != known.id or values.get("id") in (None, "", known.id):
        return None
    return _describe(name, storage, known.id, values["id"])


def parse_identity(text: str, storage: Storage) -> str:
    """Return ``FSID:POOL-ID`` from the output of `QUERY`; empty without that pool. Raises StorageError."""
    what, wanted = "unable to identify the Ceph pool", records.source(storage)
    dump = parse_json(text, what)
    try:
        return next(
            (f"{dump['fsid']}:{row['pool']}" for row in dump["pools"] if row["pool_name"] == wanted), ""
        )
    except (KeyError, TypeError) as err:
        raise StorageError(f"{what}: unexpected output of 'ceph osd dump': {text[:60]!r}") from err


def _query(settings: Settings, name: str, storage: Storage) -> str:
    try:
        result = storage_client(name, storage, settings).run(
            "ceph", QUERY, f"unable to activate storage '{name}'"
        )
    except ToolError as err:
        if err.status not in (errno.EPERM, errno.EACCES):
            raise
        return ""  # if the user may not use the pool either, the next command reports that
    present, known = parse_identity(result.stdout, storage), records.read(settings, "", name, storage)
    with suppress(OSError):  # only a cache
        values = {"address": _address(storage), "id": present, "expected": known and known.id}
        _record(settings, name).write(values)
    return present


def _observed(settings: Settings, name: str, storage: Storage) -> str | None:
    return _observation(settings, name, storage).get("id")


def _observation(settings: Settings, name: str, storage: Storage) -> dict[str, str]:
    values: dict[str, str] = _record(settings, name).read_if_valid(dict) or {}
    return values if values.get("address") == _address(storage) else {}


def _address(storage: Storage) -> str:
    return f"{storage.options.get('monhost', '')}/{records.source(storage)}"


def _record(settings: Settings, name: str) -> Record:
    return Record(settings.at(OBSERVED) / name, mode=0o644, durable=False)


def _describe(name: str, storage: Storage, known: str, present: str) -> str:
    return (
        f"pool '{records.source(storage)}' was created again or is in another Ceph cluster (fsid and pool ID"
        f" are {present} instead of {known}): check 'monhost'. {records.accept_advice(name)}"
    )
