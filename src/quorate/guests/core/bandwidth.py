"""The limits that ``bwlimit`` in datacenter.cfg and storage.cfg puts on copies of disks and memory."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import NamedTuple

from quorate.config import datacenter
from quorate.config.lines import decode
from quorate.node.host import Host


class Limit(NamedTuple):
    """The ``bwlimit`` of a request, in KiB/s. ``unrestricted``: it may exceed the configured limits."""

    kib: float | None = None
    unrestricted: bool = False


def allowed_speed(
    asked: float | None,
    storages: Iterable[Mapping[str, float]],
    cluster: Mapping[str, float],
    *,
    free: bool,
    operation: str = "migration",
) -> int:
    """Return the KiB/s that a transfer may take, 0 for no limit.

    ``storages`` (none for memory), ``cluster``: their ``bwlimit``. ``free``: the caller may change those
    limits, so the speed that was ``asked`` for holds.
    """
    if asked is not None and free:
        return int(asked)
    found = [limits.get(operation, limits.get("default")) for limits in storages]
    if None in found or not found:
        found.append(cluster.get(operation, cluster.get("default")))
    return int(min((limit for limit in (asked, *found) if limit), default=0))


def copy_speed(
    host: Host, operation: str, *volumes: str, limit: Limit | None = None, node: str | None = None
) -> int:
    """Return the bytes per second for a ``move``, ``clone`` or ``migration`` between volumes, 0 for no limit.

    ``node``: has the last of the volumes, if that is another node. Raises StorageError.
    """
    try:
        cluster = datacenter.parse(decode(host.cfs.read(datacenter.FILE)))[0].get("bwlimit")
    except FileNotFoundError:
        cluster = None
    from quorate.storage.storages import Storages  # slow, and every start imports this module

    places = zip(volumes, [*(None for _ in volumes[1:]), node], strict=False)
    storages = [
        Storages(host).storage(name.partition(":")[0], on).options.get("bwlimit") for name, on in places
    ]
    first, *others = (limits if isinstance(limits, dict) else {} for limits in (cluster, *storages))
    asked, free = limit or Limit()
    return 1024 * allowed_speed(asked, others, first, free=free, operation=operation)
