"""What nodes with their own kernel have in common: disks, taps, exported directories, commands over SSH.

The kernel is a process in the node's cgroup and network namespace, so power and network faults work as they
do for any node.
"""

from __future__ import annotations

import fcntl
import shlex
import shutil
import subprocess
import tempfile
from abc import abstractmethod
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import ClassVar

from lab.errors import LabError
from lab.network.switch import hardware_address
from lab.nodes import machine_boot
from lab.nodes.backend import Backend
from lab.nodes.boot import POWER_OFF_SIGNAL, start_argv
from lab.nodes.hardware import DEFAULT_MEMORY_MIB, Hardware
from lab.nodes.keys import ssh_key
from lab.nodes.machine_boot import CACHED, CONTROL_HOST, CONTROL_NODE, LIVE, bind_script
from lab.nodes.mounts import mount_into
from lab.nodes.processes import kill_cgroup, make_cgroup
from lab.packages import ensure_packages
from lab.record import node_number
from lab.roots.base import ensure_base
from lab.roots.images import (
    BOOT_PACKAGES,
    STORAGE_PACKAGES,
    ZFS_PACKAGES,
    ensure_ceph_root,
    ensure_image,
    is_extended,
)
from lab.roots.layer import ROOT, binds
from lab.roots.releases import suite_of
from lab.waiting import wait_for

MIN_MEMORY_MIB = 256
"""systemd does not finish booting with much less."""
SPARE_DISK_BYTES = 8 << 30
CONTROL_SECONDS = 20
"""Limit for a short script on the command channel, before scaling."""
SSH_FAILED = 255
RESTART_MESSAGES = ("reboot: Restarting system", "softdog: Initiating system reboot", "sysrq: Resetting")
"""A kernel's process exits in the same way for a restart and a power-off; only its console differs."""
SSH_OPTIONS = (
    *("BatchMode=yes", "IdentitiesOnly=yes", "IdentityAgent=none", "LogLevel=ERROR", "EscapeChar=none"),
    *("StrictHostKeyChecking=no", "UserKnownHostsFile=/dev/null"),  # a point-to-point link to the node
    *("ControlMaster=auto", "ControlPath=control.socket", "ControlPersist=yes"),
    "KexAlgorithms=curve25519-sha256",  # the default takes seconds under emulation
)
FILL_DISK = """set -eu
cp --sparse=always image root.img.new
mkdir -p mnt
mount -o loop root.img.new mnt
cp -a --remove-destination "$1/." upper/. mnt
umount mnt
mv root.img.new root.img
"""


class MachineBackend(Backend):
    """A node's directory has ``root.img``, ``spare.img``, and ``export``, which the node mounts."""

    nic_prefix: ClassVar[str]
    """The kernel names its NICs with this and a number."""
    mount_exports: ClassVar[str]
    """Shell lines with which the node mounts ``export/cached`` and ``export/live``."""

    @abstractmethod
    def ensure_kernel(self) -> Path:
        """Return the cached directory with the kernel and its ``lib/modules``, building it if needed."""

    @abstractmethod
    def run_script(self, nics: Mapping[str, str]) -> str:
        """Return shell lines that exec the kernel in the node's directory, with NICs {tap: MAC address}."""

    @classmethod
    def check(cls, hardware: Hardware) -> None:
        if hardware.memory is not None and hardware.memory < MIN_MEMORY_MIB:
            raise LabError(
                f"A node cannot boot with {hardware.memory} MiB. Give it {MIN_MEMORY_MIB} or more."
            )

    @property
    def hardware(self) -> Hardware:
        return Hardware.load(self.record.dir)

    @property
    def memory(self) -> int:
        return self.hardware.memory or DEFAULT_MEMORY_MIB

    def install(self) -> None:
        ensure_packages(["e2fsprogs", "kmod"])
        base = ensure_base(suite_of(self.root))
        packages = [*BOOT_PACKAGES]
        packages += STORAGE_PACKAGES if self.root == base or is_extended(self.root) else []
        packages += ZFS_PACKAGES if self.hardware.zfs else []
        root = ensure_ceph_root(self.root) if self.hardware.ceph else self.root
        (self.dir / "kernel").symlink_to(self.ensure_kernel())
        (self.dir / "image").symlink_to(ensure_image(root, packages))
        (self.dir / "tools").symlink_to(base)
        with (self.dir / "spare.img").open("wb") as spare:
            spare.truncate(SPARE_DISK_BYTES)
        services = [*self.root.glob("usr/lib/systemd/system/*.service"), *ROOT.glob("debian/*.service")]
        units = {unit.name: unit.read_text() for unit in services if not unit.is_symlink()}
        for path, text in machine_boot.node_files(self.mount_exports, units, self.slowness).items():
            file = self.dir / f"upper{path}"
            file.parent.mkdir(parents=True, exist_ok=True)
            file.write_text(text)
        (self.dir / f"upper{machine_boot.INIT}").chmod(0o755)
        live = self.dir / "export/live"
        live.mkdir(parents=True)
        key = ssh_key(self.node, "control", "ed25519")
        shutil.copy2(key, live / "key")
        shutil.copy2(f"{key}.pub", live / "key.pub")
        (live / "sshd_config").write_text(machine_boot.SSHD_CONFIG)
        (live / "control.sh").write_text(machine_boot.control_script(f"{self.nic_prefix}{self.record.links}"))

    def prepare_boot(self) -> list[str]:
        if not (self.dir / "root.img").exists():
            argv = ["unshare", "--mount", "sh", "-c", FILL_DISK, "sh", str(self.record.layer)]
            subprocess.run(argv, cwd=self.dir, check=True)
        nics = self._create_taps()
        script = self.dir / "boot.sh"
        script.write_text(
            f"set -e\ncd {shlex.quote(str(self.dir))}\n{self._export_directories()}{self.run_script(nics)}\n"
        )
        return start_argv(cgroup=self.cgroup, netns=self.record.netns(self.node), script=script)

    def finish_boot(self, status: int, console: str) -> bool:
        kill_cgroup(self._ssh_cgroup)  # the clients would wait forever for a peer that is gone
        (self.dir / "control.socket").unlink(missing_ok=True)
        return any(message in console for message in RESTART_MESSAGES)

    def request_power_off(self, init: int) -> None:
        wait_for(
            lambda: self._control(f"kill -{POWER_OFF_SIGNAL} 1").returncode != SSH_FAILED,
            timeout=CONTROL_SECONDS * self.slowness,
            what=f"{self.node} to accept the request to shut down",
        )

    def command_argv(
        self, init: int, command: str, argv: Sequence[str], env: Mapping[str, str], *, terminal: bool = False
    ) -> list[str]:
        return self._ssh_argv(machine_boot.command_script(command, argv, env), terminal=terminal)

    def signal_command(self, command: str, number: int) -> None:
        events = self.cgroup / "cgroup.events"
        if events.exists() and events.read_text().split()[:4] == ["populated", "1", "frozen", "0"]:
            self._control(machine_boot.signal_script(command, number))

    def release_command(self, command: str) -> None:
        """The command's own script has removed its cgroup."""

    def mount(self, init: int, directory: Path, place: str) -> None:
        export = Path(tempfile.mkdtemp(dir=self.dir / "export/live", prefix="share-"))
        mount_into(init, directory, str(export))
        done = self._control(
            shlex.join(
                ["nsenter", "-t", "1", "-m", "-r", "/usr/bin/mount", "--bind", f"{LIVE}/{export.name}", place]
            )
        )
        if done.returncode:
            raise LabError(f"{directory} could not be mounted in {self.node}: {done.stderr.strip()}")

    @contextmanager
    def journal_directory(self) -> Iterator[Path]:
        disk = str(self.dir / "root.img")
        with tempfile.TemporaryDirectory(dir=self.dir) as copy, (self.dir / "power.lock").open("w") as lock:
            with suppress(BlockingIOError):  # a frozen node still owns its disk
                fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
                subprocess.run(["e2fsck", "-p", "-E", "journal_only", disk], capture_output=True, check=False)
            argv = ["debugfs", "-c", "-R", "rdump /var/log/journal .", disk]
            subprocess.run(argv, cwd=copy, capture_output=True, check=False)
            yield Path(copy, "journal")

    def _create_taps(self) -> dict[str, str]:
        """Bridge a tap to each of the node's cables, add the control link, and return {tap: MAC address}."""
        nics, lines = {}, []
        for link in range(self.record.links):
            nics[f"tap{link}"] = hardware_address(self.node, link)
            lines += [
                f"tuntap add tap{link} mode tap",
                f"link add br{link} type bridge mcast_snooping 0",
                # the node's address moves to its own NIC; the bridge would keep frames for a port's address
                f"link set eth{link} address 02:77:00:01:{link:02x}:{node_number(self.node):02x}",
                *(f"link set {name}{link} addrgenmode none" for name in ("eth", "tap", "br")),
                *(f"link set {name}{link} master br{link} up" for name in ("eth", "tap")),
                f"link set br{link} up",
            ]
        nics["control"] = "02:78:00:00:00:02"
        lines += ["tuntap add control mode tap", f"address add {CONTROL_HOST}/30 dev control"]
        lines += ["link set control up"]
        argv = ["ip", "-n", self.record.netns(self.node), "-batch", "-"]
        subprocess.run(argv, input="\n".join([*lines, ""]), text=True, check=True)
        return nics

    def _export_directories(self) -> str:
        """Write the node's script that mounts the machine's directories; return the one that exports them."""
        read_only = {"tools": "export/cached/tools", "kernel/lib/modules": "export/cached/modules"}
        writable, shares = {}, {}
        cached = binds().values()  # Python starts much faster; a change shows after a reboot
        in_node = {f"{CACHED}/modules": "/usr/lib/modules"}
        for number, (source, place) in enumerate(self.read_only_mounts().items()):
            export, mounted = ("cached", CACHED) if place in cached else ("live", LIVE)
            read_only[str(source)] = f"export/{export}/ro{number}"
            in_node[f"{mounted}/ro{number}"] = place
        for number, (source, place) in enumerate(self.writable_mounts().items()):
            writable[str(source)] = f"export/live/rw{number}"
            shares[f"{LIVE}/rw{number}"] = place
        links = range(self.record.links if self.nic_prefix != "eth" else 0)
        renames = "".join(f"ip link set {self.nic_prefix}{link} name eth{link}\n" for link in links)
        script = bind_script(in_node, read_only=True) + bind_script(shares) + renames
        (self.dir / "export/live/boot.sh").write_text(script)
        return bind_script(read_only, read_only=True) + bind_script(writable)

    @property
    def _ssh_cgroup(self) -> Path:
        """Outside the node's cgroup, so that a command can time out while the node is frozen."""
        return self.record.cgroup / f"ssh-{self.node}"

    def _ssh_argv(self, script: str, *, terminal: bool = False) -> list[str]:
        make_cgroup(self._ssh_cgroup)
        enter = 'echo 0 > "$1/cgroup.procs"; cd "$2"; shift 2; exec "$@"'
        return [
            *["sh", "-c", enter, "sh", str(self._ssh_cgroup), str(self.dir)],
            *["nsenter", f"--net=/run/netns/{self.record.netns(self.node)}"],
            *["ssh", "-F", "none", "-i", "export/live/key", "-t" if terminal else "-T"],
            *[f"-o{option}" for option in SSH_OPTIONS],
            *[f"root@{CONTROL_NODE}", script],
        ]

    def _control(self, script: str) -> subprocess.CompletedProcess[str]:
        """Run a short script on the command channel. Raises LabError if the node does not respond."""
        timeout = CONTROL_SECONDS * self.slowness
        try:
            return subprocess.run(
                self._ssh_argv(script),
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                timeout=timeout,
                check=False,
            )
        except subprocess.TimeoutExpired as error:
            raise LabError(f"{self.node} did not respond within {timeout} s. Cut its power.") from error
