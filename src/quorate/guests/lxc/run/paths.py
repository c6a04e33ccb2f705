"""Where a container's files are on its node, and the names of its unit and interfaces."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from quorate.base.settings import Settings

LXC_PATH: Final = "/var/lib/lxc"
"""LXC's default, so that ``lxc-attach -n ID`` works without options."""
FREEZE_MARKERS: Final = "/run/pve/lxc-frozen"
RUN_PATH: Final = "/run/pve/lxc"


def directory(settings: Settings, vmid: int) -> Path:
    """Return LXC's directory of the container: the generated config and the root's mount point."""
    return settings.at(f"{LXC_PATH}/{vmid}")


def lxc_config(settings: Settings, vmid: int) -> Path:
    return directory(settings, vmid) / "config"


def rootfs(settings: Settings, vmid: int) -> Path:
    """Return the directory on which the container's volumes are mounted."""
    return directory(settings, vmid) / "rootfs"


def run_directory(settings: Settings, vmid: int) -> Path:
    """Return the directory for the state of one run: markers, logs and device nodes."""
    return settings.at(f"{RUN_PATH}/{vmid}")


def freeze_marker(settings: Settings, vmid: int, what: str) -> Path:
    """Return the file that exists while a task has frozen the container's ``processes`` or ``volumes``."""
    return settings.at(f"{FREEZE_MARKERS}/{vmid}.{what}")


def frozen_containers(settings: Settings) -> set[int]:
    """Return the VMIDs that have a `freeze_marker`."""
    return {int(path.stem) for path in settings.at(FREEZE_MARKERS).glob("*.*") if path.stem.isdecimal()}


def unit(vmid: int) -> str:
    return f"pve-container@{vmid}.service"


def veth(vmid: int, index: int) -> str:
    """Return the node's end of the NIC ``net<index>``."""
    return f"veth{vmid}i{index}"


def veth_peer(vmid: int, index: int) -> str:
    """Return the name of the container's end until it is moved into the container."""
    return f"veth{vmid}p{index}"
