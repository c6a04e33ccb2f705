"""Image locks that a fenced node has left on a file server.

QEMU locks its images, which protects them from a second writer. An NFS server keeps a dead client's locks for
its lease (v4) or until the client returns (v3). Only for such disks is locking turned off. swtpm needs no
such treatment: it does not lock a state that is a single file.
"""

from __future__ import annotations

import fcntl
import os
import re
import struct
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.cfs.client import CfsError
from quorate.guests import recovery_notes
from quorate.guests.power import GuestError
from quorate.guests.qemu import tpm
from quorate.guests.qemu.command import LOCKING_OFF
from quorate.guests.qemu.drives import DISKS, Drive
from quorate.guests.qemu.runtime import running_pid
from quorate.guests.startup import is_true
from quorate.node.host import Host
from quorate.storage.names import StorageError
from quorate.storage.storages import Storages

LOCK_START, LOCK_LENGTH = 100, 200
"""QEMU locks one byte from offset 100 for each permission it holds, and from 200 for each it denies."""
_FLOCK: Final = struct.Struct("hhqqi4x")
_UNLOCKED_DRIVE: Final = re.compile(rf"id=drive-(\w+),[^\0]*,{re.escape(LOCKING_OFF)}\0")


def excused_locks(host: Host, vmid: int, conf: Mapping[str, str]) -> list[str]:
    """Return the disks to open without locking, and log why. Raises GuestError.

    These are the locked disks, if HA took the VM from a fenced node that is still offline.
    """
    try:
        fenced = recovery_notes.fenced_nodes(host.cfs, vmid, host.node)
        if not fenced:
            return []
        locked = _locked_images(host, conf)
        if not locked:
            recovery_notes.hand_over(host.cfs, vmid, host.node, None)  # any later lock has another holder
            return []
        members = host.cfs.members().nodes
    except CfsError as err:
        raise GuestError(str(err)) from err
    offline = [node for node in fenced if node not in members or not members[node].online]
    keys = [key for key, path in locked.items() if offline and not _is_open_here(host, path)]
    if keys:
        host.out.warning(
            f"starting with locking=off for {', '.join(keys)}: the image is still locked, and its previous"
            f" owner, node '{offline[0]}', is fenced and has not returned"
        )
    return keys


def inherited_locks(host: Host, vmid: int, conf: Mapping[str, str]) -> list[str]:
    """Return the disks that the running VM has open without locking, and that are still locked.

    The target of a live migration must open them in the same way. Raises GuestError.
    """
    command = ""
    if (pid := running_pid(host.settings, vmid)) is not None:
        with suppress(FileNotFoundError, ProcessLookupError):
            command = host.settings.at(f"/proc/{pid}/cmdline").read_text(errors="replace")
    return list(
        _locked_images(host, {key: conf[key] for key in _UNLOCKED_DRIVE.findall(command) if key in conf})
    )


def _locked_images(host: Host, conf: Mapping[str, str]) -> dict[str, Path]:
    """Return the writable images on which any process holds one of QEMU's locks, by key."""
    locked = {}
    for key in (key for key in DISKS if key in conf and key != tpm.KEY):
        try:
            drive = Drive.parse(conf[key])
            if drive.is_cdrom or is_true(drive.options.get("ro")) or is_true(drive.options.get("snapshot")):
                continue
            path = Path(Storages(host).path(drive.file) if drive.volume else drive.file)
            if _is_locked(path):
                locked[key] = path
        except (StorageError, ValueError, OSError) as err:
            raise GuestError(f"unable to check the image lock of '{key}': {err}") from err
    return locked


def _is_locked(path: Path) -> bool:
    # Opening for writing makes an NFSv4 server recall the dead client's delegation now. That can take a whole
    # lease, which is longer than QEMU is given to start.
    with path.open("r+b", buffering=0) as image:
        query = _FLOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, LOCK_START, LOCK_LENGTH, 0)
        conflict: int = _FLOCK.unpack(fcntl.fcntl(image, fcntl.F_OFD_GETLK, query))[0]
    return conflict != fcntl.F_UNLCK


def _is_open_here(host: Host, image: Path) -> bool:
    """Return whether a process of this node has the image open; its lock is then not a dead node's."""
    wanted = image.resolve()
    for process in host.settings.at("/proc").glob("[0-9]*"):
        with suppress(OSError):
            for descriptor in (process / "fd").iterdir():
                with suppress(OSError):
                    if descriptor.readlink() == wanted:
                        return True
    return False
