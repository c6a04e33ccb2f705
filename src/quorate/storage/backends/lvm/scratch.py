"""Thick volumes under names that no guest can use, while they are zeroed outside the lock.

| name | holds |
| ``new-TOKEN_NAME`` | what earlier guests left; becomes NAME |
| ``import-TOKEN_NAME`` | part of a stream; becomes NAME |
| ``grow-TOKEN_NAME`` | the extents that NAME is about to get |
| ``del-NAME`` | a deleted volume that ``saferemove`` has not zeroed yet |

The process that works on one holds its claim, a lock file on its node. After a crash only that node can know
that nothing writes to the volume any more, so on a shared group no other node removes it.
"""

from __future__ import annotations

import os
import re
import secrets
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Final

from quorate.base.lock import LockTimeoutError, file_lock
from quorate.storage.backends.lvm.base import Volumes
from quorate.storage.backends.lvm.group import LogicalVolume, VolumeGroup, checked_name
from quorate.storage.backends.lvm.zeroing import STEP, fill_device
from quorate.storage.names import StorageError
from quorate.storage.tools import run_tool
from quorate.storage.transfer.raw_streams import Pieces

DEFAULT_RATE: Final = 10 << 20
"""Bytes per second for ``saferemove`` on a device that has no command for zeroing."""
HOST_TAG: Final = "quorate-wiped-by-"

_SCRATCH: Final = re.compile(r"(new|import|grow)-[0-9a-f]{8}_(vm-.+)|del-(?:snap_)?vm-[0-9]+-.+")


def is_scratch(name: str) -> bool:
    return _SCRATCH.fullmatch(name) is not None


def reserved_names(volumes: Volumes) -> list[str]:
    """Return the names that volumes get once they are filled."""
    return [match[2] for name in volumes if (match := _SCRATCH.fullmatch(name)) and match[2]]


def worker_host(found: LogicalVolume) -> str | None:
    """Return the host that works on a scratch volume; None if another program left it."""
    if not found.name.startswith("del-"):
        return found.creator
    return next((tag.removeprefix(HOST_TAG) for tag in found.tags if tag.startswith(HOST_TAG)), None)


def is_claimed(group: VolumeGroup, name: str) -> bool:
    """Return whether a process of this node works on a scratch volume. Takes no lock itself."""
    try:
        inode = _claim_path(group, name).stat()
    except FileNotFoundError:
        return False
    identity = f"{os.major(inode.st_dev):02x}:{os.minor(inode.st_dev):02x}:{inode.st_ino}"
    return identity in Path("/proc/locks").read_text().split()


class Scratch:
    """The scratch volumes of one operation. On exit it removes those that are left, and drops its claims."""

    def __init__(self, group: VolumeGroup) -> None:
        self._group, self._host, self._options = group, group.host, group.storage.options
        self._claims = ExitStack()
        self._unfinished: list[str] = []

    def __enter__(self) -> Scratch:
        return self

    def __exit__(self, *_: object) -> None:
        with self._claims:
            for name in list(self._unfinished):
                try:
                    self.dispose(name)
                except StorageError as err:  # must not hide the operation's own error
                    self._host.out.error(f"'{self._group.full_name(name)}' remains for now: {err}")

    def create(self, purpose: str, final: str, options: list[str], what: str) -> str:
        """Create and activate a scratch volume, and return its name. The caller holds the lock."""
        name = checked_name(f"{purpose}-{secrets.token_hex(4)}_{final}")
        self._claim(name)
        argv = ["lvcreate", "-aly", "-Wy", "--yes", "--setautoactivation", "n", "--name", name, *options]
        self._group.change([*argv, self._group.name], what)
        self._unfinished.append(name)
        return name

    def fill(self, name: str, pieces: Pieces, what: str) -> None:
        """Write the pieces and zero the rest, then deactivate the volume."""
        with _explaining(what):
            fill_device(self._group.path(name), pieces, self._host)
        self._deactivate(name)

    def publish(self, name: str, final: str, what: str) -> None:
        """Give a filled volume its final name. The caller holds the lock."""
        self._group.rename(name, final, what)
        self._forget(name)

    def release(self, name: str, what: str) -> None:
        """Delete a scratch volume, keeping the zeros in its extents. The caller holds the lock."""
        argv = ["lvremove", "-f", "--config", "devices/issue_discards=0", self._group.full_name(name)]
        self._group.change(argv, what)
        self._forget(name)

    def retire(self, volumes: Volumes, found: LogicalVolume, what: str) -> str:
        """Hide a guest's volume until `dispose` has zeroed it; return its name. The caller holds the lock."""
        wipe_settings(self._options)  # refuse invalid ones while the volume is still listed
        name = f"del-{found.name}"
        if name in volumes:
            name += f"-{secrets.token_hex(4)}"
        self._claim(name)
        tag = HOST_TAG + os.uname().nodename
        stale = [f"--deltag={old}" for old in found.tags if old.startswith(HOST_TAG) and old != tag]
        self._group.change(["lvchange", *stale, "--addtag", tag, self._group.full_name(found.name)], what)
        self._group.rename(found.name, name, what)
        return name

    def reclaim(self, volumes: dict[str, LogicalVolume]) -> list[str]:
        """Delete what crashed operations left, and return those that `dispose` has to zero first.

        Deleted volumes are also removed from ``volumes``. The caller holds the lock.
        """
        slow = []
        for name, found in list(volumes.items()):
            if not is_scratch(name) or found.is_open or (worker := worker_host(found)) is None:
                continue
            if (worker != os.uname().nodename and self._group.is_shared()) or not self._try_claim(name):
                continue
            if self._needs_wipe(name):
                slow.append(name)
            else:
                self._host.out.error(f"removing '{self._group.full_name(name)}' of an interrupted operation")
                self._group.remove([name], f"unable to remove '{self._group.full_name(name)}'")
                self._forget(name)
                del volumes[name]
        return slow

    def dispose(self, name: str) -> None:
        """Delete a claimed volume, after zeroing it if it has a guest's data. It stays if that fails."""
        full_name = self._group.full_name(name)
        try:
            if self._needs_wipe(name):
                self._wipe(name, f"unable to zero '{full_name}', which is kept")
        finally:
            self._deactivate(name)
        with self._group.lock():
            self._group.remove([name], f"unable to remove '{full_name}'")
            self._forget(name)

    def _needs_wipe(self, name: str) -> bool:
        return name.startswith("del-") or (
            name.startswith("import-") and bool(self._options.get("saferemove"))
        )

    def _wipe(self, name: str, what: str) -> None:
        step, rate = wipe_settings(self._options)
        run_tool(["lvchange", "-aly", "-K", self._group.full_name(name)], what)
        with _explaining(what):
            offloads = int((self._group.sysfs(name) / "queue/write_zeroes_max_bytes").read_text()) > 0
            fill_device(self._group.path(name), (), self._host, step=step, rate=None if offloads else rate)

    def _deactivate(self, name: str) -> None:
        if self._group.is_mapped(name):
            full_name = self._group.full_name(name)
            run_tool(["lvchange", "-aln", full_name], f"unable to deactivate '{full_name}'")

    def _try_claim(self, name: str) -> bool:
        try:
            self._claims.enter_context(file_lock(_claim_path(self._group, name), 0, mode=0o600))
        except LockTimeoutError:
            return False
        return True

    def _claim(self, name: str) -> None:
        if not self._try_claim(name):
            raise StorageError(f"another task is working on '{self._group.full_name(name)}'")

    def _forget(self, name: str) -> None:
        """Claims are taken and deleted only under the group's lock, so no process has the old file open."""
        _claim_path(self._group, name).unlink(missing_ok=True)
        if name in self._unfinished:
            self._unfinished.remove(name)


def wipe_settings(options: Mapping[str, object]) -> tuple[int, int]:
    """Return the bytes per step and per second of ``saferemove``."""
    step, rate = (
        str(options.get("saferemove-stepsize", STEP >> 20)),
        str(options.get("saferemove_throughput", 0)),
    )
    if step not in ("1", "2", "4", "8", "16", "32"):
        raise StorageError(f"invalid saferemove-stepsize '{step}': expected 1, 2, 4, 8, 16 or 32 (MiB)")
    if re.fullmatch(r"[-+]?[0-9]{1,18}", rate) is None:
        raise StorageError(
            f"invalid saferemove_throughput '{rate}': expected bytes per second, such as 104857600"
        )
    return int(step) << 20, abs(int(rate)) or DEFAULT_RATE


def _claim_path(group: VolumeGroup, name: str) -> Path:
    return group.host.settings.at(f"/run/quorate-lvm/{group.name}/{name}")


@contextmanager
def _explaining(what: str) -> Iterator[None]:
    try:
        yield
    except OSError as err:
        raise StorageError(f"{what}: {err.strerror}") from err
