"""Starts and ends the guests of this node, each in a task of its own."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from quorate.base.settings import Settings
from quorate.guests.power import GuestError, Job, NoGuests
from quorate.guests.qemu import control
from quorate.guests.startup import LocalGuest
from quorate.node.host import Host
from quorate.schema.permissions import ROOT
from quorate.tasks import TaskError, TaskStore, Upid, start_worker, task_status


@dataclass(frozen=True, slots=True)
class TaskJob:
    """A task that starts or ends a guest."""

    upid: Upid
    settings: Settings

    def status(self) -> str | None:
        if self.upid.is_running():
            return None
        return task_status(TaskStore(self.settings).log_path(self.upid))


class LocalPower:
    """For ``user``, in whose name the tasks run."""

    def __init__(self, host: Host, user: str) -> None:
        self._host, self._user = host, user
        self._seen = NoGuests(host.settings)

    def begin(self) -> None:
        self._seen.begin()

    def is_running(self, guest: LocalGuest) -> bool:
        return self._seen.is_running(guest)

    def start(self, guest: LocalGuest) -> Job:
        if guest.kind != "qemu":
            return self._seen.start(guest)
        return self._task("qmstart", guest, control.start)

    def shut_down(self, guest: LocalGuest, seconds: int, *, force: bool) -> Job:
        if guest.kind != "qemu":
            return self._seen.shut_down(guest, seconds, force=force)
        # Else the node's shutdown would cut the power of a guest that an interrupted operation left locked
        skiplock = self._user == ROOT
        if skiplock and force:
            return self._task("qmshutdown", guest, partial(control.shut_down_with_node, seconds=seconds))
        work = partial(control.shut_down, seconds=seconds, force=force, skiplock=skiplock)
        return self._task("qmshutdown", guest, work)

    def _task(self, kind: str, guest: LocalGuest, work: Callable[[Host, int], None]) -> Job:
        try:
            upid = start_worker(
                kind,
                str(guest.vmid),
                self._user,
                lambda _: work(self._host, guest.vmid),
                self._host.settings,
            )
        except TaskError as err:
            raise GuestError(str(err)) from err
        return TaskJob(upid, self._host.settings)
