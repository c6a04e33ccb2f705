"""Receives an incremental ``zfs`` stream into a dataset. One that fails leaves its data as it was."""

from __future__ import annotations

from collections.abc import Sequence

from quorate.node.host import Host
from quorate.storage.backends.zfs import datasets as zfs
from quorate.storage.backends.zfs.rewinding import rewind
from quorate.storage.backends.zfs.stream_header import Contents, parse_contents
from quorate.storage.backends.zfs.streams import (
    RECORD_SIZE,
    check_snapshot,
    discard,
    prefixed,
    read_header,
    receive_command,
    remove_abandoned_snapshots,
)
from quorate.storage.driver import SnapshotIdentity, Transfer
from quorate.storage.names import StorageError
from quorate.storage.own_snapshots import OwnSnapshots
from quorate.storage.tools import ToolError, run_tool


def receive_increment(
    host: Host, dataset: str, source: int, transfer: Transfer, excluded: Sequence[str], what: str
) -> None:
    """Apply the changes since ``transfer.base``, then delete our snapshots that the sender no longer has.

    ``zfs receive -F`` would delete other tools' snapshots too, and discard local changes before it knows
    that the stream is complete. So it is never used.
    """
    assert transfer.base is not None
    base, own = zfs.snapshot_path(dataset, transfer.base), OwnSnapshots(host.settings, dataset)
    remove_abandoned_snapshots(host, dataset, what)
    present = zfs.identify_snapshots(dataset, what)
    names = [snapshot.name for snapshot in present]
    if transfer.base not in names:
        raise StorageError(f"{what}: base snapshot '{base}' doesn't exist")
    own.adopt(present, transfer.base)
    changed = StorageError(
        f"{what}: it has changed since snapshot '{transfer.base}': to discard those changes and any later"
        f" snapshots, run 'zfs rollback -r {base}'"
    )
    # ZFS itself refuses changed data. The property "written" cannot tell: a rollback may leave it above 0.
    if any(snapshot in own for snapshot in present[names.index(transfer.base) + 1 :]):
        raise changed
    header, contents = _read_contents(source, what)
    if contents is not None:
        if contents.snapshots.get(transfer.base) != present[names.index(transfer.base)].id:
            raise StorageError(f"{what}: the stream is not based on '{base}'")
        _make_way(host, dataset, present, contents, what)
        _match_quota(dataset, contents.refquota, what, only_raise=True)
    try:
        with prefixed(header, source) as stream:
            run_tool(receive_command(dataset, excluded), what, timeout=None, stdin=stream)
        check_snapshot(dataset, transfer.snapshot, what)
    except BaseException as failure:
        intruders = _undo(host, dataset, transfer, present, contents)
        if intruders and isinstance(failure, ToolError):
            raise _intruded(dataset, intruders, what) from failure
        if isinstance(failure, ToolError) and "has been modified" in failure.stderr:
            raise changed from failure
        raise
    if contents is not None:
        _follow_sender(host, dataset, contents, what)


def _read_contents(source: int, what: str) -> tuple[bytes, Contents | None]:
    header, is_compound = read_header(source, what)
    payload = header[RECORD_SIZE:-RECORD_SIZE]
    try:
        return header, parse_contents(payload) if is_compound and payload else None
    except ValueError as err:
        raise StorageError(f"{what}: this is not a valid stream of 'zfs send': {err}") from err


def _make_way(
    host: Host, dataset: str, present: Sequence[SnapshotIdentity], contents: Contents, what: str
) -> None:
    """Record the sender's snapshots, and rename any local snapshots whose names clash with them.

    Clashes are common when both nodes run a tool like ``zfs-auto-snapshot``.
    """
    own = OwnSnapshots(host.settings, dataset)
    clashing = [each for each in present if contents.snapshots.get(each.name, each.id) != each.id]
    arriving = [SnapshotIdentity(name, guid, 0) for name, guid in contents.snapshots.items()]
    own.note_received(present, [*arriving, *(each for each in clashing if each in own)])
    for snapshot in clashing:
        new = f"{snapshot.name}-{snapshot.id[:6]}"
        host.out.error(f"renaming '{dataset}@{snapshot.name}' to '{new}': the sender uses its name")
        zfs.change(["rename", f"{dataset}@{snapshot.name}", zfs.snapshot_path(dataset, new)], what)


def _follow_sender(host: Host, dataset: str, contents: Contents, what: str) -> None:
    """The data is complete, so a failure is only logged. The next stream tries again."""
    own, kept = OwnSnapshots(host.settings, dataset), set(contents.snapshots.values())
    for snapshot in zfs.identify_snapshots(dataset, what):
        if snapshot in own and snapshot.id not in kept:
            discard(host, f"{dataset}@{snapshot.name}", "-d")
    try:
        _match_quota(dataset, contents.refquota, what, only_raise=False)
    except StorageError as err:
        host.out.error(str(err))


def _match_quota(dataset: str, quota: int, what: str, *, only_raise: bool) -> None:
    """A quota that was once set on this node hides the received one, and can also refuse the data."""
    current = zfs.properties(dataset, "refquota", what)["refquota"]
    if not current.isdecimal() or int(current) == quota:  # a zvol has none
        return
    if not only_raise or (int(current) and (not quota or quota > int(current))):
        zfs.change(["set", f"refquota={quota or 'none'}", dataset], what)


def _undo(
    host: Host,
    dataset: str,
    transfer: Transfer,
    before: Sequence[SnapshotIdentity],
    contents: Contents | None,
) -> list[str]:
    """Roll back a failed receive; return the snapshots that other tools have created meanwhile."""
    assert transfer.base is not None
    what, known = f"unable to roll back to '{dataset}@{transfer.base}'", {each.id for each in before}
    intruders = []
    try:
        new = [each for each in zfs.identify_snapshots(dataset, what) if each.id not in known]
        if contents is not None:
            intruders = [each.name for each in new if each.id not in contents.snapshots.values()]
        if len(new) > len(intruders):
            if contents is None:
                OwnSnapshots(host.settings, dataset).note_received(before, new)
            rewind(host, dataset, transfer.base, what)
    except StorageError as err:
        host.out.error(str(err))
    return intruders


def _intruded(dataset: str, names: Sequence[str], what: str) -> StorageError:
    return StorageError(
        f"{what}: another tool took the snapshot {', '.join(names)} of '{dataset}' during the transfer, which"
        " ZFS then refuses. Keep it away from this dataset, for example with"
        f" 'zfs set com.sun:auto-snapshot=false {dataset}'"
    )
