"""The calls with which operations on guests obey the limits of pools. All raise GuestError.

A request that may change what a guest uses runs inside `admission`. Before its workflow allocates or writes
anything, it calls an ``admit_`` function, which refuses or reserves the increase until the request ends.
Outside an admission those do nothing, so HA, migration, replication and starts are never refused.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from types import MappingProxyType
from typing import TYPE_CHECKING, Final

from quorate.config.guest import GuestFile
from quorate.config.pool_limits import FILE
from quorate.node.host import Host

if TYPE_CHECKING:
    from quorate.guests.core.pool_limits.request import Request

_NONE: Final[Mapping[str, int]] = MappingProxyType({})
_OPEN: Final[ContextVar[Mapping[int, Request]]] = ContextVar("admissions", default=MappingProxyType({}))


@contextmanager
def admission(host: Host, vmid: int, pool: str | None = None) -> Iterator[None]:
    """Apply the limits of the guest's pool to the block, and those of a ``pool`` that the block adds it to.

    Holds no lock during the block. A cluster without limits pays one ``stat``.
    """
    if not host.cfs.exists(FILE):
        yield
        return
    from quorate.guests.core.pool_limits.request import Request

    if not (request := Request(host, vmid, pool or "")).limited:
        yield
        return
    token = _OPEN.set({**_OPEN.get(), vmid: request})
    try:
        yield
    finally:
        _OPEN.reset(token)
        request.finish()


def admitted(work: Callable[[Host, int], object]) -> Callable[[Host, int], None]:
    """Return a task's ``work`` inside an `admission`."""

    def run(host: Host, vmid: int) -> None:
        with admission(host, vmid):
            work(host, vmid)

    return run


def admit_guest(vmid: int) -> None:
    """Admit one more guest, before its VMID is taken."""
    if request := _OPEN.get().get(vmid):
        request.add_guest()


def admit_edit(vmid: int, kind: str, file: GuestFile, edit: Callable[[GuestFile], object]) -> None:
    """Admit the config that ``edit`` makes of a copy of ``file``. Hold the guest's lock.

    New volumes are still requests such as ``local:32``.
    """
    if request := _OPEN.get().get(vmid):
        edit(copy := GuestFile(file.to_text(), vmid))
        request.write(kind, copy)


def admit_options(
    vmid: int,
    kind: str,
    values: Mapping[str, str],
    *,
    sizes: Mapping[str, int] = _NONE,
    freed: Collection[str] = (),
) -> None:
    """Admit replacing all options, as a create, restore or rollback does. Hold the guest's lock.

    ``sizes``: bytes of new volumes by key, instead of those in ``values``. The guest keeps its present
    volumes, except those that the operation deletes afterwards (``freed``).
    """
    if request := _OPEN.get().get(vmid):
        request.replace_options(kind, values, sizes, freed)


def admit_clone(vmid: int, kind: str, source: Mapping[str, str]) -> None:
    """Admit a full or linked clone of a config section as guest ``vmid``."""
    if request := _OPEN.get().get(vmid):
        request.clone(kind, source)


def admit_space(vmid: int, size: int) -> None:
    """Admit ``size`` more bytes for a new volume."""
    if request := _OPEN.get().get(vmid):
        request.add_space(size)


def admit_growth(vmid: int, volid: str, size: int) -> None:
    """Admit growing a volume by ``size`` bytes. Another guest's is refused: it could be detached again."""
    if request := _OPEN.get().get(vmid):
        request.grow_volume(volid, size)


def admit_copy(vmid: int, volid: str, *, deletes_source: bool) -> None:
    """Admit moving one of the guest's volumes to another storage."""
    if request := _OPEN.get().get(vmid):
        request.copy_volume(volid, deletes_source=deletes_source)


def admit_handover(vmid: int, volid: str, source: int) -> None:
    """Admit taking a volume from guest ``source``. Pools that contain both guests do not grow."""
    if request := _OPEN.get().get(vmid):
        request.take_volume(volid, source)


def admit_allocation(vmid: int, size: int, allocate: Callable[[], str]) -> str:
    """Admit and ``allocate`` a volume outside the guest's config, and count it until it is deleted."""
    request = _OPEN.get().get(vmid)
    return request.allocate_loose(size, allocate) if request else allocate()
