"""Decides whether the QEMU options in a VM's ``args`` need a process that stays root. Pure.

QEMU is root while it starts, so an option may name any file that is opened only then.
"""

from __future__ import annotations

import re
import shlex
from itertools import pairwise
from typing import Final

_AT_START: Final = frozenset(
    "D L M acpitable append bios dtb fw_cfg initrd kernel machine name option-rom smbios trace".split()  # noqa: SIM905
)
"""Their values are text, or files that QEMU reads or opens once."""
_CHARACTER_DEVICES: Final = ("chardev", "debugcon", "monitor", "parallel", "qmp", "serial")
_OPENED_ONCE: Final = re.compile(r"(file|pipe|serial)[:,].*|/dev/.*|.*,server(=on)?(,.*)?")
"""A character device that never connects again."""
_DRIVES: Final = frozenset("blockdev cdrom drive fda fdb hda hdb hdc hdd pflash snapshot".split())  # noqa: SIM905
_PROCESS: Final = frozenset(("chroot", "readconfig", "run-with", "runas", "sandbox"))
_NODE_DEVICE: Final = re.compile(
    r"\b(usb-host|usb-mtp|vfio-|vhost-(scsi|vdpa)|egl-headless|gl=on|mem-lock=on)|-gl\b"
)
"""These open devices later, or lock memory."""
_ROM: Final = re.compile(r"\bromfile=[^,]*|^loader,.*")


def need_of_arguments(text: str) -> str | None:
    """Return why ``args`` need root, or None. Raises ValueError for unbalanced quotes."""
    for word, following in pairwise([*shlex.split(text), ""]):
        if word.startswith("-") and (need := _need(word.lstrip("-"), following)):
            return f"has '{word}', which {need}"
    return None


def _need(option: str, value: str) -> str | None:
    if option in _AT_START or (option in _CHARACTER_DEVICES and _OPENED_ONCE.fullmatch(value)):
        return None
    if option in _DRIVES:
        return "makes QEMU open a disk itself"
    if option in _PROCESS:
        return "can change the process's user or filter"
    if _NODE_DEVICE.search(value):
        return "uses a device of the node or locks memory"
    if "/" in (_ROM.sub("", value) if option == "device" else value):
        return "names a path that QEMU may open later"
    return None
