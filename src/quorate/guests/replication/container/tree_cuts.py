"""Holds a container's dataset or subvolume at one moment: a snapshot, which is copied into its image."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import replace

from quorate.guests.lxc.run.runtime import is_running
from quorate.guests.qemu.write_tracking.bitmaps import store_of
from quorate.guests.replication.container.cuts import Cut, RawView, Request, Tracked
from quorate.guests.replication.container.tree_images import TreeImage
from quorate.node.host import Host
from quorate.storage.replicas.record import Entry
from quorate.storage.replicas.staging import Moment


class TrackedTree:
    """See `cuts.Tracked`. ``image``: that of the tree's image, whose changes are what a run sends."""

    def __init__(self, host: Host, vmid: int, tree: str, image: Tracked) -> None:
        self._host, self._vmid, self._tree, self._image = host, vmid, tree, image
        self._snapshots = TreeImage(host, vmid, tree).snapshots()

    def states(self) -> list[str]:
        return self._image.states()

    def prune(self, keep: Callable[[str], bool]) -> None:
        self._image.prune(keep)
        self._snapshots.prune(keep)

    def discard(self) -> None:
        self._image.discard()
        self._snapshots.discard()

    @contextmanager
    def cutting(self, request: Request) -> Iterator[Cut]:
        with self._snapshots.dropping_on_error(request.state), ExitStack() as stack:
            yield _TreeCut(
                lambda: self._snapshots.add(request.state), lambda moment: self._view(request, moment, stack)
            )

    def _view(self, request: Request, moment: Moment, stack: ExitStack) -> RawView:
        host, vmid = self._host, self._vmid
        image = TreeImage(host, vmid, self._tree)
        may_leave = not is_running(host.settings, vmid)
        image.pack(request.state, moment.settled_before(), compare=request.compare, may_leave=may_leave)
        with (store := store_of(host, vmid)).locked():
            store.update(store.flushed({image.volid: Entry(states={request.state: ()})}))
        cut = stack.enter_context(self._image.cutting(replace(request, is_mounted=False)))
        cut.take(unmounted := Moment.now())
        return cut.view(unmounted)


class _TreeCut:
    copies_ahead = False

    def __init__(self, take: Callable[[], None], view: Callable[[Moment], RawView]) -> None:
        self._take, self._view = take, view

    def copy_ahead(self, moment: Moment) -> None:
        """A snapshot copies nothing."""

    def take(self, moment: Moment) -> None:
        self._take()

    def view(self, moment: Moment) -> RawView:
        return self._view(moment)
