"""What multipath-tools has made of a LUN's paths. Nothing here contacts the server or changes a device."""

from __future__ import annotations

import re
import shlex
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

from quorate.base.process.commands import COMMAND_PATH
from quorate.storage.tools import run_tool

LINK_PREFIX: Final = "dm-uuid-mpath-"
"""With the WWID, the only name in /dev/disk/by-id that never leads to a single path."""

_WWIDS: Final = Path("/etc/multipath/wwids")


def is_installed() -> bool:
    return shutil.which("multipathd", path=COMMAND_PATH) is not None


def is_registered(wwid: str) -> bool:
    """Return whether multipathd creates a device for this LUN as soon as it has a path."""
    with suppress(OSError):
        return f"/{wwid}/" in _WWIDS.read_text(errors="replace").splitlines() and is_installed()
    return False


def device_above(disk: Path) -> Path | None:
    """Return the multipath device that has this disk as a path. Both are directories in sysfs."""
    for holder in disk.glob("holders/dm-*"):
        with suppress(OSError):  # removed meanwhile
            if (holder / "dm/uuid").read_text().startswith("mpath-"):
                return holder
    return None


def active_paths() -> set[str]:
    """Return ``MAJOR:MINOR`` of the paths that the kernel has not marked as failed."""
    status = run_tool(["dmsetup", "status", "--target", "multipath"], "unable to query multipath devices")
    return set(re.findall(r" (\d+:\d+) A \d", status.stdout))


def setup_command(wwid: str) -> str:
    """Return the shell command that gives a LUN a multipath device on this node."""
    install = "" if is_installed() else "apt install multipath-tools && "
    return f"{install}multipath -a {shlex.quote(wwid)} && multipath"
