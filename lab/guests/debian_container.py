"""Builds and caches container templates for tests: a tiny one of BusyBox, and Debian with systemd and sshd.

Both are ordinary tar archives, as `pct create` takes them, and work privileged and unprivileged.
"""

from __future__ import annotations

import hashlib
import shutil
from collections.abc import Callable
from pathlib import Path

from lab.alone import alone, require_room
from lab.progress import run_step
from lab.roots.base import CACHE, build_root, words
from lab.roots.releases import own_suite

BUILD_MIB = 600
"""Peak use of the cache: the root, its packages and the archive."""

PACKAGES = words(
    "systemd systemd-sysv dbus ifupdown isc-dhcp-client iproute2 iputils-ping netbase openssh-server",
    "procps acl attr libcap2-bin tzdata cron python3-minimal",
)
EXCLUDED = ("/usr/share/doc/*", "/usr/share/man/*", "/usr/share/locale/*", "/usr/share/i18n/*")

SAMPLES = """
mkdir -p srv/samples
echo owned > srv/samples/owned && chown 1234:5678 srv/samples/owned && chmod 640 srv/samples/owned
echo acl > srv/samples/acl && setfacl -m u:1234:rw,g:5678:r srv/samples/acl
echo xattr > srv/samples/xattr && setfattr -n user.origin -v template srv/samples/xattr
echo capability > srv/samples/capability
setfattr -n security.capability -v 0x0100000200200000000000000000000000000000 srv/samples/capability
ln srv/samples/owned srv/samples/hardlink
truncate -s 64M srv/samples/sparse
"""
"""Files in /srv/samples with the metadata that copies tend to lose. The capability is cap_net_raw=ep."""

DEBIAN = f"""
set -eu
cd "$1"
rm -f etc/ssh/ssh_host_* etc/apt/sources.list etc/apt/sources.list.d/* etc/apt/apt.conf.d/99mmdebstrap
echo localhost > etc/hostname
: > etc/resolv.conf
# periodic work would disturb tests
for unit in apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer e2scrub_all.timer fstrim.timer; do
    ln -sf /dev/null "etc/systemd/system/$unit"
done
{SAMPLES}"""

# BusyBox's init ignores SIGPWR, with which LXC asks for a shutdown.
BUSYBOX_INIT = """\
#!/bin/sh
trap 'kill -TERM -1; exit 0' PWR USR1 USR2
trap 'reboot -f' TERM INT
ip link set lo up
ifup -a
[ -x /etc/rc.local ] && /etc/rc.local
while :; do sleep 3600 & wait; done
"""

BUSYBOX = f"""
set -eu
mkdir "$1" && cd "$1"
mkdir -p bin sbin usr/bin usr/sbin dev proc sys run tmp root mnt var/tmp var/log etc/network
for phase in pre-up up down post-down; do mkdir etc/network/if-$phase.d; done
chmod 755 . && chmod 1777 tmp var/tmp && chmod 700 root
ln -s ../run var/run
cp /usr/bin/busybox bin/busybox
for applet in $(bin/busybox --list-full); do
    [ -L "$applet" -o -e "$applet" ] || ln -s /bin/busybox "$applet"
done
rm -f sbin/init linuxrc
cat > sbin/init <<'END'
{BUSYBOX_INIT}END
chmod 755 sbin/init
# the last Alpine with BusyBox's ifup, which needs a separate netmask
printf 'ID=alpine\\nVERSION_ID=3.12.0\\n' > etc/os-release
echo 3.12.0 > etc/alpine-release
echo 'root:x:0:0:root:/root:/bin/sh' > etc/passwd
echo 'root:x:0:' > etc/group
echo 'root:*:19000:0:99999:7:::' > etc/shadow && chmod 640 etc/shadow
{SAMPLES}"""

PACK = (
    'tar -C "$1" -cf "$2" --use-compress-program=\'zstd -3\' --numeric-owner --sparse --acls --xattrs'
    " --xattrs-include='user.*' --xattrs-include=security.capability ."
)


def ensure_busybox_template() -> Path:
    """Return the BusyBox template (.tar.zst, 1 MB), building it first if it is not cached. Raises LabError.

    It identifies as Alpine. Its init brings up /etc/network/interfaces, runs /etc/rc.local if that exists,
    and handles shutdown and `reboot`. It has no getty, sshd or DHCP script.
    """

    def build(root: Path) -> None:
        argv = ["sh", "-c", BUSYBOX, "sh", str(root)]
        run_step("Building the BusyBox template", argv, log=CACHE / "busybox-container.log")

    return _ensure("busybox", BUSYBOX, build)


def ensure_debian_template() -> Path:
    """Return the Debian template (.tar.zst), building it first if it is not cached. Raises LabError.

    It has systemd, ifupdown, sshd (without host keys), a minimal Python, getfacl, getfattr and getcap.
    """

    def build(root: Path) -> None:
        options = [f"--dpkgopt=path-exclude={pattern}" for pattern in EXCLUDED]
        build_root("Building the Debian template", root, own_suite(), PACKAGES, DEBIAN, options)

    return _ensure("debian", f"{PACKAGES} {EXCLUDED} {DEBIAN}", build)


def _ensure(name: str, recipe: str, build: Callable[[Path], None]) -> Path:
    digest = hashlib.sha256(f"{own_suite()} {recipe} {PACK}".encode()).hexdigest()
    archive = CACHE / f"{name}-container-{digest[:12]}.tar.zst"
    if archive.exists():
        return archive
    with alone(CACHE / f"{name}-container.lock", f"builds the {name} template"):
        if not archive.exists():
            require_room(CACHE, BUILD_MIB, f"The {name} template")
            directory = archive.with_suffix(".build")
            shutil.rmtree(directory, ignore_errors=True)
            directory.mkdir()
            build(directory / "root")
            argv = ["sh", "-c", PACK, "sh", str(directory / "root"), str(directory / "archive")]
            run_step(f"Packing the {name} template", argv, log=CACHE / f"{name}-container.log")
            (directory / "archive").rename(archive)
            shutil.rmtree(directory)
    return archive
