"""A container's volumes as the source of a run: all of them are cut during one freeze."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import replace
from functools import partial
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.config.guest import GuestFile
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.core.errors import GuestError
from quorate.guests.core.replicas.errors import BusyError, ReplicationError
from quorate.guests.core.replicas.method import HARMLESS_LOCKS
from quorate.guests.lxc.config.options import mount_points
from quorate.guests.lxc.disks import activation
from quorate.guests.lxc.disks.volumes import failing
from quorate.guests.lxc.run.freezing import frozen, frozen_file_systems
from quorate.guests.lxc.run.runtime import is_running
from quorate.guests.qemu.write_tracking.bitmaps import store_of
from quorate.guests.replication.bitmaps.sender import View
from quorate.guests.replication.container.cuts import Request, tracked
from quorate.guests.replication.container.quiet import CLOCK_TICK, note_marks
from quorate.guests.replication.container.tree_cuts import TrackedTree
from quorate.guests.replication.container.tree_images import attached_trees
from quorate.node.host import Host
from quorate.storage.replicas.record import Entry, job_of
from quorate.storage.replicas.staging import Moment

CONFIG_LOCK_TIMEOUT: Final = 5.0
"""Seconds; the holder may be waiting for this run."""
MAX_FREEZE: Final = 60.0
"""Seconds of copying after which a run gives up and lets the container continue."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Cutting:
    """What `Run` says about the source. ``select`` returns the ``volumes`` for a config."""

    job: str
    vmid: int
    volumes: tuple[str, ...]
    select: Callable[[GuestFile], tuple[str, ...]]
    staging: str
    compare: bool
    log: Callable[[str], None]
    note_freeze: Callable[[float], None]


class ContainerSource:
    """See `sender.Source`. Methods raise ReplicationError, GuestError, StorageError and OSError."""

    def __init__(self, host: Host, run: Cutting, progress: Callable[[int], None]) -> None:
        """``progress``: told of bytes read."""
        self._host, self._run, self._report = host, run, progress
        self._config, self._store = ConfigStore(host, run.vmid, "lxc"), store_of(host, run.vmid)
        waiting = replace(host, clock=replace(host.clock, sleep=self._sleep))
        self._deadline: float | None = None
        self._volumes = {volid: tracked(waiting, volid, run.staging) for volid in run.volumes}
        trees = attached_trees(self._config.read().current.values)
        self._images = [volid for volid in run.volumes if volid in trees]
        for volid in self._images:
            self._volumes[volid] = TrackedTree(waiting, run.vmid, trees[volid], self._volumes[volid])
        self._sizes: dict[str, int] = {}

    def sizes(self) -> Mapping[str, int]:
        with self._store.locked():
            self._store.require_complete(self._volumes)
            self._sizes = {volid: self._store.size(volid) for volid in self._volumes}
        return self._sizes

    def states(self, volid: str) -> list[str]:
        return self._volumes[volid].states()

    def prune(self, keep: Callable[[str, str], bool]) -> None:
        for volid, volume in self._volumes.items():
            volume.prune(partial(keep, volid))

    @contextmanager
    def cut(self, state: str) -> Iterator[Mapping[str, View]]:
        run = self._run
        with self._locked() as mounted:
            idle = [volid for volid in self._volumes if volid not in (*mounted, *self._images)]
            compare = self._begin(state, idle) or run.compare
        request = partial(Request, state=state, compare=compare, log=run.log, progress=self._progress)
        with ExitStack() as stack:
            cuts = {
                volid: stack.enter_context(
                    volume.cutting(request(size=self._sizes[volid], is_mounted=volid in mounted))
                )
                for volid, volume in self._volumes.items()
            }
            if ahead := [cut for cut in cuts.values() if cut.copies_ahead]:
                with self._frozen(mounted) as moment:
                    pass  # a write that has set its file's ctime must have reached the image
                for cut in ahead:
                    cut.copy_ahead(moment)
            moment = Moment.now()
            for volid in idle:
                cuts[volid].take(moment)
            if mounted or self._images:
                with self._frozen(mounted):
                    tick_end = self._host.clock.monotonic() + CLOCK_TICK
                    for volid in (*mounted, *self._images):
                        cuts[volid].take(moment)
                    self._host.clock.sleep(max(0.0, tick_end - self._host.clock.monotonic()))
            run.note_freeze(0.0)  # the result for a stopped container
            views = {volid: cut.view(moment) for volid, cut in cuts.items()}
            note_marks(self._host, run.vmid, state, {volid: views[volid].quiet_mark() for volid in mounted})
            with self._store.locked():
                if changed := [volid for volid in idle if not self._store.equals(volid, state)]:
                    raise BusyError(f"volume '{changed[0]}' was used or changed during the run")
            yield views

    def _begin(self, state: str, idle: Collection[str]) -> bool:
        """Record that the idle volumes have the files of the new state. Any use removes that again.

        Their free space may differ from it, which is harmless: no other node has this state as a base.
        Returns whether another program has written to one, which may have bypassed its file system.
        """
        with self._store.locked() as record:
            entries, is_suspect = {}, False
            for volid in idle:
                known = (self._store.entry(volid) or Entry()).states
                is_suspect |= known != record.volumes.get(volid, Entry()).states
                kept = [name for name in known if name in self.states(volid) or job_of(name) != self._run.job]
                entries[volid] = Entry(states={**{name: known[name] for name in kept}, state: ()})
            self._store.update(dict.fromkeys(self._volumes, Entry()) | self._store.flushed(entries))
        return is_suspect

    @contextmanager
    def _locked(self) -> Iterator[list[str]]:
        """Keep the container from being started, stopped or changed; yield the volumes that are written."""
        host, vmid = self._host, self._run.vmid
        with ExitStack() as stack:
            try:
                stack.enter_context(self._config.lock(CONFIG_LOCK_TIMEOUT))
            except GuestError as err:
                raise BusyError(f"another task of CT {vmid} is running: try again afterwards") from err
            file = self._config.read()
            if (lock := file.current.values.get("lock")) not in (None, *HARMLESS_LOCKS):
                raise BusyError(f"CT {vmid} is locked ({lock}): try again afterwards")
            if self._run.select(file) != self._run.volumes:
                raise BusyError(f"the volumes of CT {vmid} changed during the run: try again")
            with failing():
                writable = {point.volid for point in mount_points(file.current.values) if not point.read_only}
            attached = [volid for volid in self._volumes if volid in writable]
            mounted = [volid for volid in attached if activation.mounted_device(host, volid) is not None]
            if mounted != attached and is_running(host.settings, vmid):
                missing = ", ".join(sorted({*attached} - {*mounted}))
                raise BusyError(f"CT {vmid} has not mounted all its volumes ({missing}): it may be rebooting")
            yield mounted

    @contextmanager
    def _frozen(self, volids: list[str]) -> Iterator[Moment]:
        host, vmid, moment = self._host, self._run.vmid, Moment.now()
        with (
            self._locked() as mounted,
            frozen(host, vmid, self._run.note_freeze),
            frozen_file_systems(host, vmid, volids) as stable,
        ):
            if mounted != volids or not stable.issuperset(volids):
                raise BusyError(f"CT {vmid} was started or stopped during the run")
            self._deadline = host.clock.monotonic() + MAX_FREEZE
            try:
                yield moment
            finally:
                self._deadline = None

    def _sleep(self, seconds: float) -> None:
        """While a storage's tool works, the target must not take the silence for a failure."""
        self._progress(0)
        self._host.clock.sleep(seconds)

    def _progress(self, length: int) -> None:
        """A frozen container must not wait for the network, so nothing is reported meanwhile."""
        if self._deadline is None:
            self._report(length)
        elif self._host.clock.monotonic() > self._deadline:
            raise ReplicationError(
                f"CT {self._run.vmid} was frozen for {MAX_FREEZE:g} s, and its changed files are still not"
                " copied: move its volumes to LVM-thin, ZFS, btrfs or a directory on XFS"
            )
