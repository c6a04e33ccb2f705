"""The QEMU of each supported Debian release, for tests whose subject behaves differently in them."""

from __future__ import annotations

import shlex
from pathlib import Path

from lab.alone import alone, require_room
from lab.roots.base import CACHE, build_root

VERSIONS = {"bookworm": (7, 2), "trixie": (10, 0)}
PROGRAM = "/usr/bin/qemu-system-x86_64"
MIB = 700


def ensure_qemu_root(suite: str) -> Path:
    """Return a directory with that release's QEMU and its libraries, unpacked if need be. Raises LabError."""
    target = CACHE / f"qemu-{suite}"
    with alone(CACHE / "qemu.lock", "unpacks the QEMU of another Debian release"):
        if not target.is_dir():
            require_room(CACHE, MIB, f"The QEMU of {suite}")
            title = f"Unpacking the QEMU of {suite}"
            build_root(title, target, suite, ["qemu-system-x86"], "", ["--variant=extract"])
    return target


def launcher(root: Path) -> str:
    """Return a script that runs the QEMU below ``root`` on this machine, under the name `PROGRAM`."""
    libraries = [root / "usr/lib/x86_64-linux-gnu", root / "lib/x86_64-linux-gnu"]
    loader = next(path for each in libraries if (path := each / "ld-linux-x86-64.so.2").is_file())
    command = [str(loader), "--library-path", ":".join(map(str, libraries)), f"{root}{PROGRAM}"]
    firmware = [word for name in ("qemu", "seabios") for word in ("-L", f"{root}/usr/share/{name}")]
    return (
        f"#!/bin/bash\nexport QEMU_MODULE_DIR={shlex.quote(f'{libraries[0]}/qemu')}\n"
        f'exec -a {PROGRAM} {shlex.join(command)} "$@" {shlex.join(firmware)}\n'
    )
