"""Rolls a dataset back to a snapshot without destroying what other tools have added since."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple

from quorate.node.host import Host
from quorate.storage.backends.zfs import datasets as zfs
from quorate.storage.driver import REPLICATION_PREFIX, SnapshotIdentity
from quorate.storage.names import StorageError
from quorate.storage.own_snapshots import KEPT_PREFIX, ForeignSnapshotError, OwnSnapshots


class Rewind(NamedTuple):
    """Roll back to ``target``, which destroys ``doomed``; then destroy our own ``obsolete`` before it."""

    target: str
    doomed: list[str]
    foreign: list[str]
    obsolete: list[str]


def rewind(host: Host, dataset: str, base: str, what: str) -> None:
    """Give an unused dataset the content of ``base``, and destroy our own later snapshots.

    Other tools' later snapshots stay if they have that content too. Otherwise they are destroyed only if a
    kept copy has their data; without one, this raises ForeignSnapshotError and changes nothing.
    """
    target, doomed, foreign, obsolete = plan_rewind(host, dataset, base, what)
    refuse_pinned(dataset, doomed, what)
    for name in doomed:
        if name in foreign:
            host.out.error(f"destroying '{dataset}@{name}', whose data is in the kept copy")
    zfs.change_when_idle(host, ["rollback", "-r", zfs.snapshot_path(dataset, target)], what)
    for name in obsolete:
        zfs.change(["destroy", zfs.snapshot_path(dataset, name)], what)


def plan_rewind(host: Host, dataset: str, base: str, what: str) -> Rewind:
    """Plan a rewind without changing anything. Raises ForeignSnapshotError where `rewind` would."""
    snapshots, own = zfs.identify_snapshots(dataset, what), OwnSnapshots(host.settings, dataset)
    names = [snapshot.name for snapshot in snapshots]
    if base not in names:
        raise StorageError(f"{what}: snapshot '{dataset}@{base}' doesn't exist")
    own.adopt(snapshots, _last_received(snapshots, base))
    later = snapshots[names.index(base) + 1 :]
    foreign = [snapshot.name for snapshot in later if snapshot not in own]
    harmless = _unchanged_since(dataset, base, foreign, what)
    target = harmless[-1] if harmless else base
    doomed = names[names.index(target) + 1 :]
    if endangered := _without_a_copy(dataset, doomed, foreign, what):
        raise ForeignSnapshotError(
            f"{what}: that would destroy snapshots of another tool ({', '.join(endangered)}). Copy or destroy"
            f" them on node '{host.node}', and keep that tool away from replicas"
        )
    obsolete = [snapshot.name for snapshot in later[: len(later) - len(doomed)] if snapshot in own]
    return Rewind(target, doomed, foreign, obsolete)


def refuse_pinned(dataset: str, names: Sequence[str], what: str) -> None:
    """Raise if one of these snapshots has a hold or a clone, so that ZFS would keep it."""
    pins = zfs.list_pins(dataset, what) if names else {}
    for name in names:
        holds, clones = pins.get(name, (0, []))
        if holds:
            raise StorageError(
                f"{what}: snapshot '{name}' has a hold: see 'zfs holds {dataset}@{name}' and 'zfs release'"
            )
        if clones:
            raise StorageError(f"{what}: snapshot '{name}' has clones: {', '.join(clones)}")


def _last_received(snapshots: Sequence[SnapshotIdentity], base: str) -> str:
    """Return the newest of ``base`` and the replication snapshots.

    All earlier snapshots were received with it, even if the sender now uses an older base.
    """
    names = [snapshot.name for snapshot in snapshots]
    return next(name for name in reversed(names) if name == base or name.startswith(REPLICATION_PREFIX))


def _unchanged_since(dataset: str, base: str, names: Sequence[str], what: str) -> list[str]:
    """Return the leading ones of these later snapshots that have no block that ``base`` lacks."""
    unchanged = []
    for name in names:
        key = f"written@{base}"
        if zfs.properties(zfs.snapshot_path(dataset, name), key, what)[key] != "0":
            break
        unchanged.append(name)
    return unchanged


def _without_a_copy(dataset: str, doomed: Sequence[str], foreign: Sequence[str], what: str) -> list[str]:
    kept = [name for name in doomed if name.startswith(KEPT_PREFIX)]
    newer = [name for name in doomed[doomed.index(kept[-1]) + 1 if kept else 0 :] if name in foreign]
    return newer[len(_unchanged_since(dataset, kept[-1], newer, what)) :] if kept else newer
