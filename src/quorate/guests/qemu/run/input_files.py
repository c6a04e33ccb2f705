"""Finds the files of the node that QEMU would open. Pure.

It reads the finished command line, so it covers every builder, and ``args``.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import Final

_FILE_OPTIONS: Final = frozenset(
    "kernel initrd bios dtb pflash readconfig option-rom cdrom fda fdb hda hdb hdc hdd".split()  # noqa: SIM905
)
_FILE_PROPERTIES: Final = {
    "drive": ("file", "file.filename"),
    "blockdev": ("filename", "file.filename"),
    "object": ("filename", "evdev"),
    "device": ("romfile", "evdev", "hostdevice", "file"),
    "chardev": ("path",),
    "tpmdev": ("path",),
    "fsdev": ("path",),
    "virtfs": ("path",),
    "fw_cfg": ("file",),
    "acpitable": ("file", "data"),
    "smbios": ("file",),
}
_DEVICE_CHARDEVS: Final = ("serial,", "tty,", "parallel,", "parport,")
"""The other backends create their file, or connect to it later."""
_PART: Final = re.compile(r"(?:[^,]|,,)+")


def input_files(argv: Sequence[str]) -> Iterator[tuple[str, str]]:
    """Yield the ID of the device or backend, which may be empty, and the absolute path of each file."""
    for option, value in pairwise(argv):
        if "/" not in value or not option.startswith("-"):
            continue
        name, parts = option.lstrip("-"), split_value(value)
        if name in _FILE_OPTIONS:
            paths, owner = [parts[0] if name in ("initrd", "option-rom") else value], ""
        elif name in ("serial", "parallel"):
            paths, owner = [value], ""
        elif name in _FILE_PROPERTIES and (name != "chardev" or value.startswith(_DEVICE_CHARDEVS)):
            values = dict(part.partition("=")[::2] for part in parts)
            paths, owner = [values.get(key, "") for key in _FILE_PROPERTIES[name]], values.get("id", "")
        else:
            continue
        if name == "acpitable":
            paths = [path for text in paths for path in text.split(":")]
        yield from (
            (owner.removeprefix("drive-"), path) for path in paths if re.match("/(?!dev/fdset/)", path)
        )


def split_value(value: str) -> list[str]:
    """Split an option's value at its commas. QEMU reads a doubled one as text."""
    return [part.replace(",,", ",") for part in _PART.findall(value)]
