"""A guest's config in the cluster file system: its owner, and reading and changing it under its lock.

The directory that holds the file decides: only that node may start the guest or change its config
(guests 1.1).
"""

from __future__ import annotations

import errno
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.errors import ClusterError, raising
from quorate.base.lock import LockTimeoutError, try_lock
from quorate.base.settings import Settings
from quorate.base.waiting import wait_until
from quorate.cfs.errors import CfsError, LockError
from quorate.cfs.guest_records import live_restores
from quorate.cfs.guest_records.detached_disks import forget_deleted
from quorate.config.guest import GuestFile, path_of
from quorate.config.lines import encode
from quorate.guests.core.config.nic_addresses import update_addresses
from quorate.guests.core.config.reader import LABELS, ConfigReader
from quorate.guests.core.errors import GuestError
from quorate.guests.core.managed import find_managed
from quorate.guests.core.replicas.recovery import recover_replica
from quorate.guests.core.task_groups import request_cleanup, working_on
from quorate.node.files import digest_of
from quorate.node.host import Host
from quorate.node.locks import local_lock

QUORUM_SECONDS: Final = 60.0
LOCK_SECONDS: Final = 10.0
CHANGED_MEANWHILE: Final = "checksum mismatch (file change by other user?)"
TOOLS: Final = {"qemu": "qm", "lxc": "pct"}

_LOCK_FILES: Final = {
    "qemu": "/var/lock/qemu-server/lock-{}.conf",
    "lxc": "/run/lock/lxc/pve-config-{}.lock",
}
_INCOMPLETE: Final = "what an interrupted task left of it can only be removed: '{tool} destroy'"
_INTERRUPTED: Final = "if no task of it is running, one was interrupted: '{tool} unlock' removes the lock"
_ADVICE: Final = {
    **dict.fromkeys(("create", "clone", "destroyed"), _INCOMPLETE),
    "migrate": "wait for its migration. If '{tool} remote-migrate' has moved it, this is the old copy: keep"
    " it locked. Otherwise '{tool} migrate' settles an interrupted migration; if that refuses,"
    " '{tool} unlock' removes the lock",
    "suspended": "its memory is on a disk: start it first",
    "mounted": "'{tool} unmount' removes the lock",
    live_restores.LOCK: "its disks are still being copied from a backup, see '{tool} status --verbose 1'."
    " Until that ends, it can only be started, stopped, restored again or destroyed",
    "restore-test": "it is a temporary copy, and is removed when its test or rehearsal ends",
    "standby": "another site owns it: see 'pvesr site status'",
}
"""By the value of ``lock``."""


@dataclass(frozen=True, slots=True)
class ConfigStore(ConfigReader):
    """Locks and writes the config of one guest. Raises GuestError."""

    @contextmanager
    def lock(self, seconds: float = LOCK_SECONDS) -> Iterator[None]:
        """Hold the node-local lock that starting, stopping and changing the guest need."""
        try:
            path = lock_path(self.host.settings, self.kind, self.vmid)
            with working_on(self.host, self.vmid), local_lock(self.host, path, timeout=seconds):
                yield
        except ClusterError as err:
            why = ""
            if isinstance(err.__cause__, LockTimeoutError):
                why = (
                    f": another task of {self.label} {self.vmid} is running. If it waits for the guest to"
                    f" shut down, this ends both: {TOOLS[self.kind]} stop {self.vmid} --overrule-shutdown 1"
                )
            raise GuestError(f"{err}{why}") from err

    @contextmanager
    def opened(self, *, skiplock: bool = False, digest: str | None = None) -> Iterator[GuestFile]:
        """Hold `lock` and yield the config, after checking quorum, the ``lock`` key and the ``digest``."""
        with self.lock():
            with raising(GuestError, CfsError):
                self.host.cfs.require_quorate()
            if digest is not None and digest != digest_of(self.read_content()):
                raise GuestError(CHANGED_MEANWHILE)
            file = self.read()
            if not skiplock:
                self.check_lock(file)
            yield file

    @contextmanager
    def locked_as(self, name: str, *, digest: str | None = None) -> Iterator[GuestFile]:
        """Keep ``lock: NAME`` in the config during a long operation, without holding `lock`.

        Yields the config as it was written. Fails if the guest already has a ``lock`` key.
        """
        with working_on(self.host, self.vmid), self._locked_as(name, digest) as file:
            yield file

    @contextmanager
    def _locked_as(self, name: str, digest: str | None) -> Iterator[GuestFile]:
        with self.opened(digest=digest) as file:
            recover_replica(self.host, self.vmid, file)
            file.current.values["lock"] = name
            self.write(file)
        try:
            yield file
        except BaseException:
            try:
                self.remove_lock(name)
            except GuestError as err:  # must not hide the block's error
                self.host.out.warning(f"{self.label} {self.vmid} stays locked ({name}): {err}")
            raise
        await_quorum(self.host)
        self.remove_lock(name)

    def remove_lock(self, name: str) -> None:
        """Remove ``lock: NAME``; any other lock stays. Takes `lock`."""
        with self.lock():
            file = self.read()
            if file.current.values.get("lock") == name:
                del file.current.values["lock"]
                self.write(file)

    def confirmed(self) -> GuestFile:
        """Read the config after a change that the whole cluster saw, so that no other node can own it.

        Otherwise a node that was just cut off, and has not noticed, would start what runs elsewhere.
        Also completes the guest's volumes if it arrived by a failover in the middle of a replication run.
        """
        try:
            self.host.cfs.require_quorate()
            with self.host.cfs.lock(f"vm-{self.vmid}", waiting=self.host.out.error):
                file = self.read()
        except LockError as err:
            text = f"{self.label} {self.vmid} is not started: the cluster does not confirm its owner: {err}"
            raise GuestError(text) from err
        except CfsError as err:
            raise GuestError(str(err)) from err
        recover_replica(self.host, self.vmid, file)
        if file.current.values.get("lock") != "restore-test":
            update_addresses(self.host, self.vmid, file)
        return file

    def write(self, file: GuestFile) -> None:
        """Replace the config of a guest of this node; hold `lock`. Fails if another node has the VMID.

        A VM whose disks are overlays on a backup stays locked, whoever removes the lock.
        """
        values = file.current.values
        with raising(GuestError, CfsError):
            if "lock" not in values and live_restores.unfinished_restore(self.host.cfs, self.vmid, values):
                values["lock"] = live_restores.LOCK
        text = file.to_text()
        try:
            self.host.cfs.write(path_of(self.host.node, self.kind, self.vmid), encode(text))
        except CfsError as err:
            if isinstance(err.__cause__, OSError) and err.__cause__.errno == errno.EEXIST:
                raise GuestError(taken(self.host, self.vmid)) from err
            if "lock" not in file.current.values:
                self._unlock_later()
            raise GuestError(str(err)) from err
        with suppress(CfsError):  # the config is written, and its next change repeats this
            forget_deleted(self.host.cfs, self.vmid, text)
        if "lock" not in values:  # a clone's or restore's NICs are final only when the lock is removed
            update_addresses(self.host, self.vmid, file)

    def _unlock_later(self) -> None:
        """A managed guest outlives a loss of quorum, and HA could not start it with a stale lock."""
        with suppress(GuestError, CfsError, OSError):
            if "lock" in self.read().current.values and find_managed(self.host, self.kind, self.vmid):
                request_cleanup(self.host.settings, self.vmid)

    def check_lock(self, file: GuestFile) -> None:
        """Raise if a running or interrupted operation has set the ``lock`` key."""
        check_lock(self.kind, file)


def lock_path(settings: Settings, kind: str, vmid: int) -> Path:
    """Return the file behind `ConfigStore.lock`."""
    return settings.at(_LOCK_FILES[kind].format(vmid))


def is_locked(settings: Settings, kind: str, vmid: int) -> bool:
    """Return whether a task holds `ConfigStore.lock` at this moment."""
    with suppress(FileNotFoundError):
        fd = os.open(lock_path(settings, kind, vmid), os.O_RDONLY | os.O_CLOEXEC)
        try:
            return not try_lock(fd)
        finally:
            os.close(fd)
    return False


def await_quorum(host: Host) -> bool:
    """Wait out a short loss of quorum, as in a restart of Corosync; return whether the node has it."""
    if host.cfs.quorate():
        return True
    host.out.line(f"waiting up to {QUORUM_SECONDS:g} s for quorum")
    return wait_until(host.cfs.quorate, QUORUM_SECONDS, 0.5, host.clock)


def check_lock(kind: str, file: GuestFile) -> None:
    """Raise GuestError if a running or interrupted operation has set the ``lock`` key."""
    if lock := file.current.values.get("lock"):
        advice = _ADVICE.get(lock, _INTERRUPTED).format(tool=TOOLS[kind])
        raise GuestError(f"{LABELS[kind]} is locked ({lock}) - {advice}")


def check_power_lock(kind: str, file: GuestFile) -> None:
    """As `check_lock`, for a start, stop, pause or reset of the guest. A live restore allows these."""
    if file.current.values.get("lock") != live_restores.LOCK:
        check_lock(kind, file)


def taken(host: Host, vmid: int) -> str | None:
    """Return why a new guest cannot have this VMID; None if it can."""
    guest = host.cfs.guests_fresh().get(vmid)
    if guest is None:
        return None
    return f"{LABELS.get(guest.kind, 'VM')} {vmid} already exists on node '{guest.node}'"
