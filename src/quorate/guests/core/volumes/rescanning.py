"""Finds the volumes that carry a guest's ID but are not in its config."""

from __future__ import annotations

from collections.abc import Callable, Iterator

from quorate.base.errors import raising
from quorate.cfs.errors import CfsError
from quorate.guests.core.volumes.deletion import all_references
from quorate.guests.core.volumes.ownership import older_finder, record_rescanned
from quorate.node.host import Host
from quorate.storage.driver import Volume
from quorate.storage.names import LOST_COPY, POINT_COPY, TREE_IMAGE, StorageError
from quorate.storage.places import Places
from quorate.storage.storages import Storages


def unreferenced_volumes(
    host: Host, vmid: int, content: str, named: set[str], fits: Callable[[Volume], bool], *, dry_run: bool
) -> Iterator[str]:
    """Yield each once, even if several storages list it. ``named``: the IDs in the guest's config.

    Unless ``dry_run``, each is recorded, so that a destroy keeps it until it has been attached. A storage
    that does not respond is a warning. Raises StorageError.
    """
    storages, found, find_older = Storages(host), list[str](), older_finder(host)
    # Of two storages on one place, the one that is meant for this type of guest is chosen
    for name in sorted(storages.names(), key=lambda name: content not in storages.storage(name).contents):
        if content == "rootdir" and content not in storages.storage(name).contents:
            continue
        try:
            entries = storages.volumes(name, vmid=vmid)
        except StorageError as err:
            host.out.warning(str(err))
            continue
        for volid in sorted(str(entry["volid"]) for entry in entries if fits(entry)):
            is_kept = LOST_COPY.search(volid) or POINT_COPY.search(volid) or TREE_IMAGE.search(volid)
            if volid in named or is_kept or Places(host, found).matching(volid):
                continue
            if (older := find_older(volid)) and older.guest:
                host.out.line(
                    f"skipping '{volid}', which is {older.origin}. To give it to guest {vmid},"
                    " set it as an 'unusedN' option"
                )
            elif not (references := all_references(host, volid)):
                found.append(volid)
                with raising(StorageError, CfsError):
                    record_rescanned(host, vmid, [] if dry_run else [volid])
                yield volid
            elif all(each.doubt or each.vmid != vmid for each in references):
                host.out.line(f"skipping '{volid}', which {references[0].describe(volid)}")
