"""The root file system that all nodes share read-only: a small Debian, built once for each release.

The project's own files are not in it (they come as a layer of each lab), so a change of ours needs no new
base. The directory's name carries a hash of everything that goes into it.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import tempfile
from collections.abc import Sequence
from pathlib import Path

from lab.alone import alone, require_room
from lab.errors import LabError
from lab.packages import ADVICE
from lab.progress import run_step
from lab.roots import mirrors
from lab.roots.releases import node_suite, own_suite

ROOT_PASSWORD = "lab-root-password"  # of nodes that no network reaches
CACHE = Path(os.environ.get("QUORATE_LAB_CACHE", "/var/cache/quorate-lab"))
BASE_MIB = 1000
"""The root and, while it is built, the packages."""


def words(*lines: str) -> list[str]:
    return [word for line in lines for word in line.split()]


PACKAGES = words(
    # an operating system with services and a way in
    "systemd systemd-sysv dbus libpam-systemd openssh-server openssh-client procps less vim-tiny",
    # network
    "iproute2 iputils-ping nftables ifupdown bridge-utils netcat-openbsd ca-certificates openssl rsync",
    # what the manual's procedures use
    "psmisc curl",
    # the cluster engine and its third vote
    "corosync corosync-qdevice corosync-qnetd libnss3-tools",
    # what our programs run on
    "fuse3 python3 python3-venv librrd8",
    # guests
    "lxc lxc-templates uidmap busybox-static qemu-system-x86 qemu-utils ovmf",
    "lxcfs apparmor acl attr e2fsprogs isc-dhcp-client mmdebstrap",
    # backup and replication; the firewall
    "zstd lzop python3-libnbd btrfs-progs conntrack",
)
PACKAGES_OF_RELEASE = {
    "bookworm": words("fence-agents ipmitool"),
    # Here fence-agents depends on all agents, with their cloud SDKs; login is not installed by default
    "trixie": words("fence-agents-ipmilan ipmitool login"),
}

MASKED = words(
    # hardware, kernel and time belong to the machine, not to a node
    "console-getty.service getty.target systemd-udevd.service systemd-udev-trigger.service",
    "systemd-modules-load.service systemd-sysctl.service systemd-remount-fs.service",
    "systemd-timesyncd.service modprobe@.service sys-kernel-debug.mount sys-kernel-tracing.mount",
    "sys-kernel-config.mount dev-hugepages.mount sys-fs-fuse-connections.mount",
    # periodic work would disturb tests
    "apt-daily.timer apt-daily-upgrade.timer e2scrub_all.timer e2scrub_reap.service dpkg-db-backup.timer",
    "fstrim.timer",
    # waits 30 s at boot for a bridge that no node has
    "lxc.service lxc-net.service lxc-monitord.service",
)

CUSTOMIZE = f"""
set -eu
root=$1
rm -f "$root"/etc/hostname "$root"/etc/ssh/ssh_host_* "$root"/etc/corosync/corosync.conf
rm -f "$root"/etc/apt/sources.list "$root"/etc/apt/sources.list.d/* "$root"/etc/apt/apt.conf.d/99mmdebstrap
: > "$root"/etc/machine-id
for unit in {" ".join(MASKED)}; do ln -sf /dev/null "$root/etc/systemd/system/$unit"; done
chroot "$root" systemctl disable corosync corosync-qdevice corosync-qnetd lxcfs >/dev/null 2>&1
chroot "$root" systemctl enable ssh >/dev/null 2>&1
echo 'root:{ROOT_PASSWORD}' | chroot "$root" chpasswd
"""


def base_key(suite: str) -> str:
    """A hash of what makes the base; another hash means another directory."""
    text = "\n".join([suite, *_packages(suite), CUSTOMIZE])
    return hashlib.sha256(text.encode()).hexdigest()[:12]


def base_dir(suite: str | None = None) -> Path:
    """Where the base root for this version of the project lies (or will lie)."""
    return CACHE / f"base-{base_key(node_suite(suite))}"


def ensure_base(suite: str | None = None) -> Path:
    """The base root, built now if need be (half a minute to some minutes). Two builders wait for each other.

    Raises LabError when mmdebstrap is missing or fails.
    """
    suite = node_suite(suite)
    target = base_dir(suite)
    if target.is_dir():
        return target
    if not shutil.which("mmdebstrap"):
        raise LabError("The base root cannot be built: mmdebstrap is missing. Run ./dev setup as root.")
    with alone(CACHE / "build.lock", "builds the nodes' base root"):
        if not target.is_dir():
            require_room(CACHE, BASE_MIB, "The nodes' base root")
            build_root("Building the nodes' base root", target, suite, _packages(suite), CUSTOMIZE)
    return target


def build_root(
    title: str, target: Path, suite: str, packages: Sequence[str], customize: str, options: Sequence[str] = ()
) -> None:
    """Make a Debian root with these packages; ``customize`` is a shell script that gets its path.

    Raises LabError, and then there is no ``target``.
    """
    partial = target.with_name(f"{target.name}.partial")
    _remove_tree(partial)
    with tempfile.TemporaryDirectory(prefix="quorate-base-") as scratch:
        hook = Path(scratch, "customize")
        hook.write_text(customize)
        argv = ["mmdebstrap", "--mode=root", "--variant=minbase", f"--include={','.join(packages)}"]
        argv += [f'--customize-hook=sh {hook} "$1"', *options, *_proxy_options(), suite, str(partial)]
        sources = mirrors.debian_sources(own_suite(), suite)
        if sources:
            file = Path(scratch, "debian.sources")
            file.write_text(sources)
            argv.append(str(file))
        # TMPDIR etc. as they are; a fixed locale keeps the packages' scripts quiet
        run_step(title, argv, log=Path(f"{target}.log"), env={"LC_ALL": "C.UTF-8"}, advice=ADVICE)
    partial.rename(target)


def _packages(suite: str) -> list[str]:
    return [*PACKAGES, *PACKAGES_OF_RELEASE[suite]]


def _proxy_options() -> list[str]:
    """The machine's apt proxy, which mmdebstrap's own apt would not know."""
    found = []
    for name in ("Acquire::http::Proxy", "Acquire::https::Proxy"):
        answer = subprocess.run(
            ["apt-config", "shell", "value", name], capture_output=True, text=True, check=False
        ).stdout.strip()
        value = answer.removeprefix("value=").strip("'\"")
        if value:
            found.append(f'--aptopt={name} "{value}"')
    return found


def _remove_tree(path: Path) -> None:
    """Remove a half-built root, but never through something that is still mounted in it."""
    if not path.exists():
        return
    mounts = [line.split()[4] for line in Path("/proc/self/mountinfo").read_text().splitlines()]
    inside = [mount for mount in mounts if mount == str(path) or mount.startswith(f"{path}/")]
    for mount in sorted(inside, reverse=True):
        subprocess.run(["umount", "-l", mount], check=True)
    shutil.rmtree(path)
