"""Fills a container's private tmpfs with what is bound into it: device nodes and the init wrapper.

Functions raise GuestError, OSError or ValueError.
"""

from __future__ import annotations

import os
import stat
from pathlib import Path
from typing import Final

from quorate.base.settings import Settings
from quorate.guests.core.errors import GuestError
from quorate.guests.lxc.config.idmap import IdMap
from quorate.guests.lxc.config.lxc_config import DeviceNode
from quorate.guests.lxc.config.options import Device
from quorate.guests.lxc.jail import namespaces
from quorate.guests.lxc.run.prerequisites import static_busybox

SIZE: Final = "8m"
"""Room for BusyBox. The container can write to the directory with the init wrapper."""


def mount_stage(stage: Path, ids: IdMap) -> None:
    """Mount the tmpfs in the caller's own mount namespace; the container's root can pass through it."""
    stage.mkdir(exist_ok=True)
    namespaces.mount_tmpfs(stage, f"size={SIZE},nr_inodes=4096,mode=0710,gid={ids.root[1]}")


def describe_device(settings: Settings, stage: Path, device: Device) -> DeviceNode:
    """Look up a ``devN`` on this node."""
    try:
        status = settings.at(device.path).stat()
    except FileNotFoundError:
        raise GuestError(f"{device.key}: the device '{device.path}' does not exist on this node") from None
    if not (stat.S_ISBLK(status.st_mode) or stat.S_ISCHR(status.st_mode)):
        raise GuestError(f"{device.key}: '{device.path}' is not a device")
    return DeviceNode(
        path=device.path,
        source=str(stage / device.key),
        kind="b" if stat.S_ISBLK(status.st_mode) else "c",
        major=os.major(status.st_rdev),
        minor=os.minor(status.st_rdev),
        deny_write=device.deny_write,
    )


def create_device(settings: Settings, stage: Path, device: Device, ids: IdMap) -> DeviceNode:
    """Create a copy of the node's device with the owner and mode that the container is to see."""
    node = describe_device(settings, stage, device)
    os.mknod(
        node.source, stat.S_IFBLK if node.kind == "b" else stat.S_IFCHR, os.makedev(node.major, node.minor)
    )
    os.chown(node.source, ids.host_id("u", device.uid), ids.host_id("g", device.gid))
    Path(node.source).chmod(device.mode)
    return node


def write_init(settings: Settings, stage: Path, script: str, owner: int) -> None:
    """Write the script that sets ``env``, readable only by the node's UID ``owner``, and a shell for it.

    The shell is a copy: a privileged container could write to the node's file through a bind mount.
    """
    directory = stage / "init"
    directory.mkdir()
    directory.chmod(0o755)
    (directory / "sh").write_bytes(static_busybox(settings).read_bytes())
    (directory / "sh").chmod(0o555)
    write_script(stage, "init", script, owner)


def write_script(stage: Path, name: str, script: str, owner: int) -> None:
    """Add a script to the directory that `write_init` has created."""
    path = stage / "init" / name
    path.touch(0o400)
    path.write_text(script, errors="surrogateescape")
    os.chown(path, owner, -1)
