"""What a node needs to run containers."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.base.settings import Settings
from quorate.guests.core.errors import GuestError
from quorate.guests.lxc.config.idmap import IdMap

_PROGRAM_INTERPRETER: Final = 3
_ELF_HEAD: Final = 4096
"""Bytes; the program headers follow the ELF header."""


def node_problems(settings: Settings, ids: IdMap) -> Iterator[str]:
    """Yield why this node cannot start a container with this ID map, each with its remedy."""
    needed = {"lxc": "/usr/bin/lxc-start"}
    if ids:
        needed["uidmap"] = "/usr/bin/newuidmap"
    if apparmor_version(settings) is not None:
        needed["apparmor"] = "/sbin/apparmor_parser"
    if missing := [package for package, path in needed.items() if not settings.at(path).exists()]:
        yield f"containers need packages that are not installed: run 'apt install {' '.join(missing)}'"
    for kind in "ug":
        text = ""
        with suppress(FileNotFoundError):
            text = settings.at(f"/etc/sub{kind}id").read_text(errors="replace")
        for entry in ids.not_delegated(kind, text):
            last = entry.host + entry.length - 1
            yield (
                f"/etc/sub{kind}id does not let root map the IDs {entry.host} to {last}: run"
                f" 'usermod --add-sub{kind}ids {entry.host}-{last} root'"
            )


def apparmor_version(settings: Settings) -> int | None:
    """Return the major version of AppArmor's policy language; None if the kernel has it disabled."""
    try:
        if not settings.at("/sys/module/apparmor/parameters/enabled").read_text().startswith("Y"):
            return None
    except FileNotFoundError:
        return None
    return 4 if settings.at("/etc/apparmor.d/abi/4.0").exists() else 3


def has_lxcfs(settings: Settings) -> bool:
    """Return whether lxcfs is mounted, without asking it: it may hang."""
    return " fuse.lxcfs " in settings.at("/proc/mounts").read_text(errors="replace")


def static_busybox(settings: Settings) -> Path:
    """Return a BusyBox that runs without a container's libraries. Raises GuestError."""
    for path in map(settings.at, ("/usr/bin/busybox", "/bin/busybox")):
        with suppress(OSError, struct.error), path.open("rb") as file:
            if _is_static(file.read(_ELF_HEAD)):
                return path
    raise GuestError("'env' needs a static BusyBox on the node: run 'apt install busybox-static'")


def _is_static(head: bytes) -> bool:
    if not head.startswith(b"\x7fELF\x02"):  # nodes are 64-bit
        return False
    offset, size, count = struct.unpack_from("=Q14xHH", head, 32)
    types = [struct.unpack_from("=I", head, offset + index * size)[0] for index in range(count)]
    return _PROGRAM_INTERPRETER not in types
