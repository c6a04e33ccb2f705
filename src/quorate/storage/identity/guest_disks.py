"""Finds the disks that guests expect on a storage, and compares two copies of a share by them.

Reads every guest's config, so it is meant for the rare case that a storage's identity is in doubt.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from quorate.base.errors import raising
from quorate.base.settings import Settings
from quorate.config.lines import decode
from quorate.config.storage import Storage
from quorate.storage.names import StorageError
from quorate.storage.stall import StalledError
from quorate.storage.tools import run_tool
from quorate.storage.volumes import place_of

LIST_TIMEOUT: Final = 20.0
"""Seconds after which an old server counts as gone."""
TIME_TOLERANCE: Final = 2
"""Seconds by which a server may round the modification time of a copy."""
MAX_SHOWN: Final = 5


class DiskFile(NamedTuple):
    modified: int
    size: int


def configs(settings: Settings, node: str = "*") -> Iterator[tuple[int, str]]:
    """Yield VMID and config text of a node's guests, by default of all. Raises StorageError."""
    with raising(StorageError, OSError):
        for kind in ("qemu-server", "lxc"):
            for path in settings.mountpoint.glob(f"nodes/{node}/{kind}/*.conf"):
                with suppress(FileNotFoundError):  # destroyed meanwhile
                    if path.stem.isdecimal():
                        yield int(path.stem), decode(path.read_bytes())


def is_user(config: str, name: str, storage: Storage) -> bool:
    """Return whether a config names a volume of a file storage, or a path on it."""
    path = re.escape(str(storage.options["path"]).rstrip("/"))
    return bool(re.search(rf"(?m)^[\w.]+:(?:.*[=, ])?(?:{re.escape(name)}:|{path}(?:[/, ]|$))", config))


def expected(settings: Settings, node: str, name: str, storage: Storage) -> list[str]:
    """List the disks as ``VMID/FILE`` or by name. Cloud-init drives do not count: a start creates them."""
    disk = rf"(?m)^\w+:\s*(?:\S*[=,])?{re.escape(name)}:(?:\d+/base-[^/\s]+/)?((?:\d+/|vm-|base-)[^,\s]+)"
    texts = (text for _, text in configs(settings, "*" if storage.shared else node))
    return sorted({file for text in texts for file in re.findall(disk, text) if "-cloudinit" not in file})


def listing_script(storage: Storage, root: Path) -> str:
    """Return a shell command that lists the disks of the share at ``root``, for `parse_listing`."""
    images = root / os.path.relpath(place_of(storage, "images"), str(storage.options["path"]))
    return f"(cd {shlex.quote(str(images))} && stat --cached=never -L -c 'disk %Y %s %n' -- */* || true)"


def parse_listing(text: str) -> dict[str, DiskFile]:
    rows = re.findall(r"(?m)^disk (-?\d+) (\d+) (.+)$", text)
    return {file: DiskFile(int(modified), int(size)) for modified, size, file in rows}


def list_mounted(storage: Storage, root: Path) -> dict[str, DiskFile]:
    """List the disks on a mount; none if it is stale or hangs."""
    with suppress(StalledError):
        argv = ["sh", "-c", listing_script(storage, root)]
        return parse_listing(run_tool(argv, f"unable to list '{root}'", timeout=LIST_TIMEOUT).stdout)
    return {}


def losses(disks: Iterable[str], old: Mapping[str, DiskFile], new: Mapping[str, DiskFile]) -> list[str]:
    """Describe each disk of which ``new`` has no complete and current copy. Contents are not compared."""
    problems = []
    for disk in disks:
        if disk not in new:
            problems.append(f"'{disk}' is missing")
        elif disk in old and new[disk].modified + TIME_TOLERANCE < old[disk].modified:
            problems.append(f"'{disk}' is older")
        elif disk in old and new[disk].size < old[disk].size and not disk.endswith(".subvol"):
            problems.append(f"'{disk}' is shorter")
    return problems


def summary(items: Sequence[str]) -> str:
    return ", ".join(items[:MAX_SHOWN]) + (f" and {len(items) - MAX_SHOWN} more" if items[MAX_SHOWN:] else "")
