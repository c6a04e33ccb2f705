"""Copies the files of a container's volume with rsync: owners, ACLs, extended attributes, links and holes.

rsync runs as the node's root on hostile files, which may change meanwhile. So it runs in a `sandbox`, on
mounts where the kernel follows no symbolic link and opens no device. Raises GuestError.
"""

from __future__ import annotations

import os
import re
import shlex
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from tempfile import TemporaryFile
from typing import IO, Final

from quorate.base.dataclass import dataclass
from quorate.base.throttle import ProgressTimer
from quorate.base.units import render_bytes
from quorate.guests.core.errors import GuestError
from quorate.guests.lxc.config.options import MountPoint
from quorate.guests.lxc.disks import mounts, tree_changes, volumes
from quorate.guests.lxc.disks.mount_sources import Mount, open_mount
from quorate.guests.lxc.jail import mount_calls
from quorate.guests.lxc.jail.mount_calls import Attribute
from quorate.guests.lxc.jail.sandbox import Sandbox, sandbox
from quorate.guests.lxc.jail.tree_walk import reopen
from quorate.node.host import Host
from quorate.storage.stall import STALL_TIMEOUT
from quorate.storage.storages import Storages
from quorate.storage.tools import require_tool, run_tool

SOURCE, TARGET = "source", "target"

_WITH_US: Final = ("setpriv", "--pdeathsig", "KILL", "--", "unshare", "--pid", "--kill-child", "--")
"""rsync's own children outlive it, unless their PID namespace ends with it."""
_CONFINED: Final = Attribute.NOSYMFOLLOW | Attribute.NODEV | Attribute.NOEXEC | Attribute.NOSUID
_OPTIONS: Final = (
    *("--archive", "--hard-links", "--acls", "--xattrs", "--sparse", "--numeric-ids", "--force"),
    *("--modify-window=-1", "--info=progress2,stats2", "--no-human-readable"),
    f"--timeout={STALL_TIMEOUT:.0f}",
)
_LISTED: Final = ("--files-from=-", "--from0", "--ignore-times", "--ignore-missing-args")
_PARTIAL, _VANISHED = 23, 24
_LASTING: Final = re.compile(
    r"(?m)^.*(?:not supported|not permitted|Permission denied|Input/output error|No space left).*$"
)
_TAIL: Final = 4096


@dataclass(frozen=True, slots=True)
class Remote:
    """A sandbox with a `TARGET` on another node. ``ssh``: the command up to ``USER@ADDRESS``."""

    ssh: Sequence[str]
    sandbox: Sandbox


class TreeCopy:
    """Copies the files of a sandbox's `SOURCE` to a `TARGET`, and on later calls only what changed."""

    def __init__(
        self,
        host: Host,
        label: str,
        *,
        speed: int,
        log: Callable[[str], None],
        remote: Remote | None = None,
    ) -> None:
        """``speed``: bytes per second, 0 for no limit. Without ``remote``, one sandbox has both volumes."""
        self._host, self._label, self._log = host, label, log
        self._options = [*_OPTIONS, *([f"--bwlimit={max(1, speed // 1024)}"] if speed else [])]
        self._remote_target = None
        if remote is not None:
            user, _, address = remote.ssh[-1].partition("@")
            address = f"[{address}]" if ":" in address else address
            self._options += ["--compress", "--compress-choice=lz4"]  # rsync sends holes as zeros
            self._options.append(f"--rsh={shlex.join(remote.ssh[:-1])}")
            self._options.append(f"--rsync-path={shlex.join([*remote.sandbox.enter, 'rsync'])}")
            self._remote_target = f"{user}@{address}:{remote.sandbox.directory}/{TARGET}/"
        self._state: tree_changes.TreeState | None = None

    def copy(self, source: Mount, box: Sandbox, *, is_live: bool = False) -> int:
        """Make the target equal to ``source``, which is in ``box``; return the bytes of data sent.

        ``is_live``: the files may change meanwhile, so a later call must complete the copy.
        """
        sent, state = 0, None
        with volumes.failing():
            if is_live or self._state is not None:
                state, changes = tree_changes.scan(source.fd, self._state, self._check_interrupt)
                if is_live:
                    flush(source)
                sent += self._copy_listed(box, changes, ("--inplace",), is_live)
            sent += self._rsync(box, ("--delete",), [], is_live)
        if state is not None:
            state.finished, self._state = time.time_ns(), state
        return sent

    def update(self, box: Sandbox, changes: tree_changes.Changes | None, *, deletes_first: bool) -> None:
        """Like `copy`, for a source at rest whose ``changes`` the caller has found; None compares all data.

        Of a large file, only the blocks that differ are written. ``deletes_first``: to make room.
        """
        with volumes.failing():
            if deletes_first:
                self._rsync(box, ("--delete", "--existing", "--ignore-existing"), [], False)
            if changes is not None:
                self._copy_listed(box, changes, ("--inplace", "--no-whole-file"), False)
            self._rsync(box, ("--delete", *["--checksum"] * (changes is None)), [], False)

    def _copy_listed(
        self, box: Sandbox, changes: tree_changes.Changes, in_place: Sequence[str], is_live: bool
    ) -> int:
        lists = ((changes.in_place, in_place), (changes.hidden, ()))
        return sum(self._rsync(box, (*_LISTED, *mode), paths, is_live) for paths, mode in lists if paths)

    def _rsync(self, box: Sandbox, options: Sequence[str], paths: list[bytes], is_live: bool) -> int:
        what = f"unable to copy the files of {self._label}"
        require_tool("rsync", what)
        argv = [*_WITH_US, *box.enter, "rsync", *self._options, *options]
        target = self._remote_target or f"{box.directory}/{TARGET}/"
        with TemporaryFile() as names, TemporaryFile() as output:
            names.writelines(b"./" + path + b"\0" for path in paths)  # rsync takes '#NAME' for a comment
            names.seek(0)
            result = run_tool(
                [*argv, "--", f"{box.directory}/{SOURCE}/", target],
                what,
                timeout=None,
                accept=range(256),
                stdin=names.fileno(),
                stdout=output.fileno(),
                progress=self._reporter(output),
            )
            statistics = re.search(r"Literal data: (\d+)", _tail(output))
        lasting = _LASTING.search(result.stderr)
        is_expected = is_live and result.status in (_PARTIAL, _VANISHED) and lasting is None
        if (result.status != 0 and not is_expected) or statistics is None:
            lines = [lasting[0]] if lasting else result.stderr.strip().splitlines()[-3:]
            raise GuestError(f"{what}: {' / '.join(lines)} (rsync: exit code {result.status})")
        return int(statistics[1])

    def _reporter(self, output: IO[bytes]) -> Callable[[], float]:
        """rsync's own ``--timeout`` detects a stall, so the returned function always reports progress."""
        timer = ProgressTimer()

        def report() -> float:
            self._check_interrupt()
            if timer.is_due():
                counts = re.findall(r"(\d+) +\d+%", _tail(output))
                self._log(f"{self._label}: {render_bytes(int(counts[-1]) if counts else 0)} so far")
            return time.monotonic()

        return report

    def _check_interrupt(self) -> None:
        self._host.clock.sleep(0)  # where a migration notices a request to stop


@contextmanager
def opened_volume(
    host: Host, vmid: int, point: MountPoint, *, writable: bool = False, snapshot: str | None = None
) -> Iterator[Mount]:
    """Yield a detached mount of one volume that is safe for the node's root, with the IDs as on the disk."""
    point = point.plain().with_options(ro=None) if writable else point.plain()
    with open_mount(host, vmid, point, None, snapshot=snapshot) as mount:
        with volumes.failing():
            mount_calls.set_attributes(mount.fd, _CONFINED if writable else _CONFINED | Attribute.RO)
        yield mount


def flush(mount: Mount) -> None:
    """Write a mounted volume to stable storage."""
    with volumes.failing():
        directory = reopen(mount.fd)
    try:
        mounts.flush(directory, mount.point)
    finally:
        os.close(directory)


def copy_volume(
    host: Host,
    vmid: int,
    point: MountPoint,
    *,
    storage: str,
    new_vmid: int,
    speed: int,
    snapshot: str | None = None,
) -> MountPoint:
    """Copy a volume that nothing writes to into a new, flushed one; return ``point`` with that volume."""
    with ExitStack() as undo:
        with volumes.failing():
            size = (point.size if snapshot is not None else None) or Storages(host).info(point.volume).size
        volid = volumes.allocate(host, storage, new_vmid, size, owner=(0, 0))  # the copy sets the owner
        undo.callback(volumes.free_volumes, host, [volid])
        copy = volumes.with_real_size(host, point.with_options(volid))
        with (
            opened_volume(host, vmid, point, snapshot=snapshot) as source,
            opened_volume(host, new_vmid, copy, writable=True) as target,
            volumes.failing(),
            sandbox(host.settings, {SOURCE: source.fd, TARGET: target.fd}) as box,
        ):
            sent = TreeCopy(host, point.key, speed=speed, log=host.out.line).copy(source, box)
            flush(target)
        host.out.line(f"{point.key}: copied {render_bytes(sent)} to '{volid}'")
        undo.pop_all()
    return copy


def _tail(output: IO[bytes]) -> str:
    size = os.fstat(output.fileno()).st_size
    return os.pread(output.fileno(), _TAIL, max(0, size - _TAIL)).decode("ascii", "replace")
