"""Tests whether this node may write to a file storage.

Only a write shows that an export is read-only: the mount stays ``rw``, and clients cache ``access``. The
probe is a directory, because an NFS 4 server delays opening files for its grace period after a reboot.
"""

from __future__ import annotations

import errno
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.base.process.prober import Answer, Question
from quorate.config.storage import Storage
from quorate.storage.names import StorageError
from quorate.storage.stall import BackgroundSteps, StalledError

TIMEOUT: Final = 30.0
"""Seconds; the server commits the probe to disks that are busy with all the starts of a failover."""
PREFIX: Final = ".quorate-probe-"
ABANDONED_AFTER: Final = 3600
"""Seconds after which a probe is abandoned. Measured against a new one: a server's clock may differ."""

_HARMLESS: Final = (errno.ENOSPC, errno.EDQUOT, errno.ENOENT)
"""Guests can start on a full storage, and a missing directory has no disks."""
_SWEEP: Final = (
    f'for old in {PREFIX}*; do [ "$old" = "$probe" ] && continue;'
    f' [ "$(stat -c %Y "$old")" -lt $(($(stat -c %Y "$probe") - {ABANDONED_AFTER})) ] && rmdir "$old";'
    " break; done 2>/dev/null"
)
"""Examines one other probe, since a share that forbids deleting has thousands."""
_WRITE: Final = (
    f'cd -P "$1" && pwd && probe=$(mktemp -d {PREFIX}XXXXXXXXXXXX 2>&1)'
    f' && {{ {_SWEEP}; rmdir "$probe"; }} || echo "$probe"'
)
_OPEN: Final = (
    'said=$(cd -P "$2" && pwd && dd of="$3" conv=nocreat,notrunc count=0 2>&1);'
    f' case "$said" in *": {os.strerror(errno.EACCES)}") {_WRITE};; *) printf "%s\\n" "$said";; esac'
)
_REFUSALS: Final = tuple(map(os.strerror, (errno.EROFS, errno.EACCES, errno.EPERM, errno.EIO)))


def check_writable(name: str, storage: Storage, node: str, directory: Path) -> None:
    """Raise StorageError unless an entry can be created in ``directory``; StalledError if that hangs."""
    what = f"storage '{name}' is not writable on node '{node}'"
    try:
        BackgroundSteps(map(_probe, [directory])).wait(what, TIMEOUT)
    except StalledError as err:
        raise StalledError(f"{what}: {provider(storage)} did not respond within {TIMEOUT:g} s") from err
    except OSError as err:
        if err.errno not in _HARMLESS:
            raise StorageError(f"{what} ({err.strerror}): {_remedy(storage)}") from err


def write_question(directory: Path) -> Question:
    """Return the probe of `check_writable` as a query."""
    return Question(f"write {directory}", ("sh", "-c", _WRITE, "sh", str(directory)))


def open_question(file: Path, directory: Path) -> Question:
    """Return a query that only opens a file for writing, so that idle disks can sleep. NFS 3 may pass it.

    Access to a copied file can be denied for its owner alone, as with root_squash. The query then writes to
    ``directory``.
    """
    return Question(f"open {file}", ("sh", "-c", _OPEN, "sh", str(directory), str(file.parent), file.name))


def refusal(storage: Storage, answer: Answer, ignored: tuple[str, ...]) -> str:
    """Return cause and remedy if a query was refused. ``ignored``: directories that a sandbox protects."""
    directory, _, output = answer.text.partition("\n")
    cause = output.strip().rpartition(": ")[2]
    if cause not in _REFUSALS or any(map(Path(directory).is_relative_to, ignored)):
        return ""
    return f"it is read-only on this node ({cause}): {_remedy(storage)}"


def holds_disks(storage: Storage) -> bool:
    return not {"images", "rootdir"}.isdisjoint(storage.contents)


def provider(storage: Storage) -> str:
    """Name what serves a file storage, for messages."""
    if "server" in storage.options:
        return f"server '{storage.options['server']}'"
    return f"directory '{storage.options['path']}'"


def squash_advice(storage: Storage) -> str:
    """Return a sentence to append to an error about denied access; empty except for NFS."""
    return (
        f". Check that {provider(storage)} exports it with 'no_root_squash'" if storage.kind == "nfs" else ""
    )


def _probe(directory: Path) -> None:
    probe = directory / f"{PREFIX}{os.urandom(8).hex()}"
    probe.mkdir()
    with suppress(OSError):  # a share may forbid deleting
        now = probe.stat().st_mtime
        probe.rmdir()
        for old in directory.glob(f"{PREFIX}*"):
            if old.lstat().st_mtime < now - ABANDONED_AFTER:
                old.rmdir()


def _remedy(storage: Storage) -> str:
    if "ro" in str(storage.options.get("options", "")).split(","):
        return "remove 'ro' from its mount options"
    match storage.kind:
        case "nfs":
            return f"on {provider(storage)}, check the file system, and export it with 'rw,no_root_squash'"
        case "cifs":
            return f"on {provider(storage)}, check the file system, and give the share's user write access"
        case "cephfs":
            return "check 'ceph status' and the capabilities of the storage's user"
    return f"check 'dmesg' for file system errors, and how '{storage.options['path']}' is mounted"
