"""Nodes on the machine's own kernel: namespaces and an overlay over a shared root."""

from __future__ import annotations

import os
import shlex
import signal
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager, nullcontext, suppress
from pathlib import Path

from lab.errors import LabError
from lab.nodes.backend import Backend
from lab.nodes.boot import COMMAND_SLICE, POWER_OFF_SIGNAL, RootPlan, boot_script, enter_argv, start_argv
from lab.nodes.hardware import Hardware
from lab.nodes.mounts import mount_into
from lab.nodes.processes import cgroup_pids, kill_cgroup, make_cgroup
from lab.nodes.watchdog import install_watchdog
from lab.roots.base import words
from lab.roots.images import ensure_ceph_root

EXIT_REBOOT = 129
"""unshare's status when its PID 1 called reboot(2) to restart (SIGHUP); 130 is power-off, 137 a kill."""
BLOCK_DEVICE_UNITS = words(
    "lvm2-monitor.service lvm2-lvmpolld.socket dm-event.socket blk-availability.service",
    "systemd-udevd-control.socket systemd-udevd-kernel.socket",
    "nvmf-autoconnect.service nvmefc-boot-connections.service",
    "nfs-client.target nfs-blkmap.service run-rpc_pipefs.mount proc-fs-nfsd.mount smartmontools.service",
)
"""Come with Ceph and with quorate-full. Masked, because the kernel and its disks belong to the machine."""


class NamespaceBackend(Backend):
    slowness = 1
    has_own_kernel = False

    @classmethod
    def check(cls, hardware: Hardware) -> None:
        if hardware.zfs:
            raise LabError("Nodes on the machine's kernel have no ZFS. Use --kernel qemu.")
        if hardware.memory is not None:
            raise LabError("Nodes on the machine's kernel share its memory. Use --kernel uml or qemu.")

    def install(self) -> None:
        for name in ("work", "root"):
            (self.dir / name).mkdir()
        if self._lowest_layer() != self.root or self.root.name.startswith("plain-"):
            masks = self.dir / "upper/etc/systemd/system"
            masks.mkdir(parents=True, exist_ok=True)
            for unit in BLOCK_DEVICE_UNITS:
                (masks / unit).symlink_to("/dev/null")

    def prepare_boot(self) -> list[str]:
        plan = RootPlan(
            hostname=self.node,
            lower=[self.record.layer, self._lowest_layer()],
            upper=self.dir / "upper",
            work=self.dir / "work",
            root=self.dir / "root",
            binds=self.read_only_mounts() | install_watchdog(self.dir),
            disks=self.writable_mounts(),
        )
        script = self.dir / "boot.sh"
        script.write_text(boot_script(plan))
        return start_argv(cgroup=self.cgroup, netns=self.record.netns(self.node), script=script)

    def finish_boot(self, status: int, console: str) -> bool:
        return status in (EXIT_REBOOT, -signal.SIGHUP)

    def request_power_off(self, init: int) -> None:
        os.kill(init, POWER_OFF_SIGNAL)

    def command_argv(
        self, init: int, command: str, argv: Sequence[str], env: Mapping[str, str], *, terminal: bool = False
    ) -> list[str]:
        make_cgroup(self._command_cgroup(command))
        if terminal:  # the caller's is not in the node's /dev
            argv = ["script", "-q", "-e", "-c", shlex.join(argv), "/dev/null"]
        return enter_argv(init, argv, cgroup=f"/{COMMAND_SLICE}/{command}", env=env)

    def signal_command(self, command: str, number: int) -> None:
        cgroup = self._command_cgroup(command)
        if number == signal.SIGKILL:
            kill_cgroup(cgroup)
            return
        for pid in cgroup_pids(cgroup):
            with suppress(ProcessLookupError):
                os.kill(pid, number)

    def release_command(self, command: str) -> None:
        with suppress(OSError):
            self._command_cgroup(command).rmdir()

    def mount(self, init: int, directory: Path, place: str) -> None:
        mount_into(init, directory, place)

    def journal_directory(self) -> AbstractContextManager[Path]:
        return nullcontext(self.dir / "upper/var/log/journal")

    def _lowest_layer(self) -> Path:
        """Return the node's Debian root, building the one with Ceph if needed."""
        return ensure_ceph_root(self.root) if Hardware.load(self.record.dir).ceph else self.root

    def _command_cgroup(self, command: str) -> Path:
        return self.cgroup / COMMAND_SLICE / command
