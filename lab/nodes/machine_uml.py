"""Nodes on User-Mode Linux, a kernel that runs as a process: faster than emulation, but without KVM."""

from __future__ import annotations

import hashlib
import os
import shlex
import zlib
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from lab.errors import LabError
from lab.nodes.hardware import Hardware
from lab.nodes.machine import MachineBackend
from lab.nodes.machine_boot import CACHED, INIT, LIVE
from lab.nodes.preload import ensure_library
from lab.progress import run_step
from lab.record import node_number
from lab.roots.archive import Archive, building
from lab.roots.base import CACHE
from lab.roots.releases import own_suite

SHIM = Path(__file__).with_name("uml_shim.c")
MAPPING_LIMIT = Path("/proc/sys/vm/max_map_count")
PAGES_PER_MIB = 256
BUILD_MIB = 200
BUILD = """set -eu
mkdir lib
mv usr/lib/uml/modules lib
mv usr/bin/linux.uml .
rm -rf usr etc
depmod -b . "$(ls lib/modules)"
"""


class UmlBackend(MachineBackend):
    slowness = 10
    token = 10_000
    spare_disk = "/dev/ubdb"
    nic_prefix = "vec"
    mount_exports = f"mount -t hostfs -o /cached cached {CACHED}\nmount -t hostfs -o /live live {LIVE}"

    @classmethod
    def check(cls, hardware: Hardware) -> None:
        super().check(hardware)
        if hardware.zfs:
            raise LabError("User-Mode Linux has no ZFS. Use --kernel qemu.")

    def install(self) -> None:
        (self.dir / "shim.so").symlink_to(ensure_library(SHIM, "the shim for User-Mode Linux"))
        # Each page of a node's process can take a mapping on the host. With Linux's default limit, UML
        # kills processes above 256 MiB, such as ceph-mgr, once the node's memory is fragmented.
        if (pages := self.memory * PAGES_PER_MIB) > int(MAPPING_LIMIT.read_text()):
            MAPPING_LIMIT.write_text(str(pages))
        super().install()

    def ensure_kernel(self) -> Path:
        target = CACHE / f"uml-{own_suite()}-{hashlib.sha256(BUILD.encode()).hexdigest()[:12]}"
        with building(target, "User-Mode Linux", BUILD_MIB) as partial:
            if partial:
                archive = Archive()
                archive.update()
                archive.unpack(["user-mode-linux"], partial)
                run_step("Indexing its modules", ["sh", "-c", BUILD], log=CACHE / "uml.log", cwd=partial)
        return target

    def run_script(self, nics: Mapping[str, str]) -> str:
        argv = ["kernel/linux.uml", f"mem={self.memory}M", "uml_dir=/dev/shm", f"hostfs={self.dir}/export"]
        argv += ["ubd0=root.img", "ubd1=spare.img", "root=/dev/ubda", "rw", f"init={INIT}"]
        argv += ["con=null", "con0=null,fd:1", "loglevel=4", "net.ifnames=0", "audit=0"]
        argv += ["initcall_blacklist=harddog_miscdev_init"]  # UML's own watchdog would take /dev/watchdog
        argv += ["systemd.show_status=error", "systemd.log_color=0"]
        for number, (tap, address) in enumerate(nics.items()):
            argv += [f"vec{number}:transport=tap,ifname={tap},mac={address},gro=1"]  # taps pass GSO frames
        # Each system call in the node switches between two processes, which is much cheaper on one CPU
        cpu = _emptiest_cpu(self.record.dir, node_number(self.node))
        return (
            f"mount -t tmpfs -o size={2 * self.memory}m tmpfs /dev/shm\n"  # backs the node's memory
            "export TMPDIR=/dev/shm LD_PRELOAD=$PWD/shim.so\n"
            # To reboot, UML executes its argv[0] again. That must fail: the lab counts and prepares boots.
            f"exec taskset -c {cpu} bash -c 'exec -a /dev/null/linux \"$@\"' bash {shlex.join(argv)}"
        )


def _emptiest_cpu(lab: Path, number: int) -> int:
    """Spread a lab's nodes over the CPUs, starting at the one with the fewest kernels of other labs."""
    kernels: dict[int, set[bytes]] = {cpu: set() for cpu in os.sched_getaffinity(0)}
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):
            argv = (process / "cmdline").read_bytes()
            if argv.startswith(b"/dev/null/linux\0") and bytes(lab) + b"/" not in argv:
                for cpu in os.sched_getaffinity(int(process.name)) & kernels.keys():
                    kernels[cpu].add(argv)
    ranked = sorted(
        kernels, key=lambda cpu: (len(kernels[cpu]), (cpu + zlib.crc32(bytes(lab))) % len(kernels))
    )
    return ranked[(number - 1) % len(ranked)]
