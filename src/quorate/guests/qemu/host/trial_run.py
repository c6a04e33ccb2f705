"""Asks this node's QEMU and kernel whether they would accept a VM. A real start just launches it."""

from __future__ import annotations

import hashlib
import mmap
import re
import shlex
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from itertools import pairwise
from typing import Final

from quorate.base.durable import write_file
from quorate.base.errors import raising
from quorate.base.process.commands import CommandError
from quorate.guests.core.config.sizing import MIB
from quorate.guests.core.errors import GuestError
from quorate.guests.core.start_check import Checklist, UndecidedError
from quorate.guests.core.start_probe import Probe
from quorate.guests.qemu.hardware.context import Layout, Vm
from quorate.guests.qemu.hardware.memory import backends, memory_of
from quorate.guests.qemu.host import hugepages
from quorate.guests.qemu.host.endpoints import check_endpoints
from quorate.guests.qemu.run.paths import PROGRAM
from quorate.guests.qemu.run.runtime import running_pid
from quorate.node.host import Host
from quorate.storage.location import RbdImage

TIMEOUT: Final = 20.0
MODULES: Final = "/usr/lib/x86_64-linux-gnu/qemu"
_CACHE: Final = "/run/qemu-trials"
"""What QEMU has accepted since the boot. A name includes the state of the installed files."""
_QUIT: Final = '{"execute":"qmp_capabilities"}\n{"execute":"quit"}\n'


def check_with_qemu(probe: Probe, checks: Checklist, vm: Vm, argv: Sequence[str]) -> None:
    """Try machine type, CPU and display in a QEMU without a guest, and look up the devices."""
    host = probe.host
    if not probe.once("QEMU", host.settings.at(PROGRAM).exists):
        checks.block("", f"QEMU is not installed on node '{host.node}': run 'apt install qemu-system-x86'")
        return

    def run(*arguments: str) -> str:
        return probe.once(arguments, partial(_run, host, arguments))

    if arguments := shlex.split(vm.conf.get("args", "")):
        with checks.step("args", "'args': "):
            check_endpoints(host, checks, arguments)
            run("-version", *arguments)  # QEMU looks up all options, and exits at the first
    last = dict(pairwise(argv))  # as in QEMU, a later option in 'args' wins
    idle = ("-nodefaults", "-S", "-qmp", "stdio", "-display")
    with checks.step("cpu"):
        machine = f"{vm.machine.name},accel={'kvm' if vm.kvm else 'tcg'}"
        run(*idle, "none", "-m", "16", "-machine", machine, "-cpu", last["-cpu"])
    if last.get("-display", "").startswith("egl"):
        with checks.step("vga", "'vga': "):
            run(*idle, last["-display"], "-machine", "none")
    with checks.step():
        known = probe.once(
            "devices", lambda: {*re.findall(r'(?:name|alias) "(.+?)"', run("-device", "help"))}
        )
        wanted = {value.partition(",")[0] for option, value in pairwise(argv) if option == "-device"}
        if missing := sorted(name for name in wanted - known if re.fullmatch(r"[\w.-]+", name)):
            raise GuestError(
                f"QEMU on node '{host.node}' has no device {', '.join(missing)}: install the same"
                " 'qemu-system-*' packages on all nodes"
            )


def check_block_drivers(probe: Probe, checks: Checklist, volids: Sequence[str]) -> None:
    """Check for the module with which QEMU opens a Ceph image."""
    host, uses_rbd = probe.host, any(isinstance(probe.storages.location(volid), RbdImage) for volid in volids)
    if uses_rbd and not host.settings.at(f"{MODULES}/block-rbd.so").exists():
        checks.block("", f"QEMU on node '{host.node}' has no rbd driver: run 'apt install qemu-block-extra'")


def check_memory(probe: Probe, checks: Checklist, vm: Vm) -> None:
    """Refuse memory that the kernel would not grant. HA and drains account for the free memory."""
    parts = [] if vm.layout is Layout.LEGACY else backends(vm)
    if any(part.page_size for part in parts):
        if running_pid(probe.host.settings, vm.vmid) is None:  # otherwise it has them
            with checks.step("hugepages"):
                hugepages.check_available(probe.host, parts)
        return
    size = max((part.size for part in parts), default=memory_of(vm.conf))
    try:
        mmap.mmap(-1, size * MIB, flags=mmap.MAP_PRIVATE).close()  # never touched, so it costs nothing
    except (OSError, OverflowError):
        checks.block("memory", f"'memory': node '{probe.host.node}' cannot provide {size} MiB")


def _run(host: Host, arguments: Sequence[str]) -> str:
    """Return QEMU's output. Raises GuestError."""
    installed = [
        path.stat().st_ctime_ns for path in map(host.settings.at, (PROGRAM, MODULES)) if path.exists()
    ]
    cache = host.settings.at(_CACHE) / hashlib.sha256(ascii((installed, arguments)).encode()).hexdigest()
    with suppress(FileNotFoundError):
        return cache.read_text()
    with raising(UndecidedError, CommandError):
        argv = ["sh", "-c", 'printf %s "$0" | exec "$@"', _QUIT, PROGRAM, *arguments]
        result = host.run(argv, timeout=TIMEOUT, check=False)
    if result.status != 0:
        lines = [line.split(": ", 1)[-1] for line in result.stderr.splitlines() if line.startswith("qemu")]
        flags = re.findall(r"host doesn't support requested feature: \S+\.([\w-]+)", result.stderr)
        cause = f"its CPU lacks {', '.join(dict.fromkeys(flags))}" if flags else "".join(lines[-1:])
        raise GuestError(
            f"QEMU on node '{host.node}' refuses the VM: {cause or f'exit code {result.status}'}"
        )
    with suppress(OSError):  # only root can write it
        cache.parent.mkdir(exist_ok=True)
        write_file(cache, result.stdout.encode(), mode=0o644, durable=False)
    return result.stdout
