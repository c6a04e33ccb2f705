"""Compile the ZFS modules for the emulated machine's kernel. Debian ships them only as source."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from lab.packages import ensure_packages
from lab.progress import run_step
from lab.roots.archive import Archive, building
from lab.roots.base import CACHE

TOOLS = ("gcc", "make", "libc6-dev", "libelf1", "kmod")
BUILD_MIB = 1000
BUILD = """set -eu
common=$(echo "$PWD"/usr/src/linux-headers-*-common)
headers="$PWD/usr/src/linux-headers-$1"
sed -i "s| /usr/src/| $PWD/usr/src/|" "$headers/Makefile"
# Debug information doubles the build time, and BTF needs the kernel's own image
sed -i /^CONFIG_DEBUG_INFO/d "$headers/include/config/auto.conf"
cd usr/src/zfs-*
./configure --with-config=kernel --with-linux="$common" --with-linux-obj="$headers"
make -C module -j "$2"
find module -name '*.ko' -exec cp -t "$3" {} +
test -s "$3/zfs.ko"
"""


def ensure_zfs_modules(version: str) -> Path:
    """Return a directory with the ZFS modules for this kernel version, compiling them first if needed."""
    target = CACHE / f"zfs-{version}"
    with building(target, "the ZFS modules", BUILD_MIB) as partial:
        if partial:
            ensure_packages(TOOLS)
            archive = Archive()
            archive.update()
            headers = f"linux-headers-{version}"
            common = archive.dependency(headers, r"linux-headers-.*-common")
            kbuild = archive.dependency(headers, r"linux-kbuild-.*")
            work = partial / "work"
            archive.unpack(["zfs-dkms", headers, common, kbuild], work)
            argv = ["sh", "-c", BUILD, "sh", version, str(len(os.sched_getaffinity(0))), str(partial)]
            run_step("Compiling ZFS (about 11 CPU minutes)", argv, log=CACHE / "zfs.log", cwd=work)
            shutil.rmtree(work)
    return target
