"""Builds and caches a bootable Debian disk image: cloud kernel, GRUB, systemd, cloud-init, guest agent.

The guest may run on an emulated CPU, so its boot is trimmed to what a test needs. The disk has one ext4
partition, which e2fsprogs can check and read from outside.
"""

from __future__ import annotations

import hashlib
import shutil
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from lab.alone import alone, require_room
from lab.progress import run_step
from lab.roots.base import CACHE, build_root, words
from lab.roots.releases import own_suite

DISK_MIB = 1024
ROOT_OFFSET = 1 << 20
"""Start of the root partition in bytes; GRUB is stored before it."""
BUILD_MIB = 2000
"""Peak use of the cache: the root, the raw disk and the image."""

PACKAGES = words(
    # tiny-initramfs satisfies the kernel's dependency; BOOT builds the initrd that is used
    "linux-image-cloud-amd64 tiny-initramfs busybox-static grub-pc-bin fdisk",
    "systemd systemd-sysv udev ifupdown iproute2 netbase openssh-server",
    "cloud-init qemu-guest-agent",
)
EXCLUDED = ("/usr/share/doc/*", "/usr/share/man/*", "/usr/share/locale/*", "/usr/share/i18n/*")
"""Not unpacked: every migration copies the whole disk."""

MASKED = words(
    # the later stages of cloud-init have no modules to run, and each would start Python again
    "cloud-config.service cloud-final.service",
    "getty.target getty-static.service serial-getty@ttyS0.service systemd-logind.service",
    "apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer fstrim.timer systemd-tmpfiles-clean.timer",
    "e2scrub_all.timer e2scrub_reap.service modprobe@.service systemd-binfmt.service systemd-pstore.service",
    "sys-kernel-debug.mount sys-kernel-tracing.mount sys-kernel-config.mount sys-fs-fuse-connections.mount",
    "dev-hugepages.mount dev-mqueue.mount proc-sys-fs-binfmt_misc.automount",
    "ldconfig.service systemd-sysusers.service systemd-journal-flush.service systemd-update-utmp.service",
    "systemd-update-utmp-runlevel.service ifupdown-pre.service",
)

KERNEL_OPTIONS = (
    "console=ttyS0 quiet systemd.show_status=1 mitigations=off no_timer_check cryptomgr.notests nowatchdog"
    " audit=0"
)

CLOUD_CONFIG = """\
# NoCloud reads the CD drive. No other data source is tried, so no metadata server is ever queried.
datasource_list: [NoCloud, None]
cloud_init_modules: [set_hostname, update_hostname, update_etc_hosts, users-groups, ssh]
cloud_config_modules: []
cloud_final_modules: []
ssh_genkeytypes: [ed25519]
"""

INIT = """\
#!/bin/busybox sh
export PATH=/bin
busybox mount -t devtmpfs dev /dev
for module in /modules/*; do busybox insmod $module; done
until [ -b /dev/sda1 ]; do busybox sleep 0.2; done
busybox mount -t ext4 -o noatime /dev/sda1 /root
exec busybox switch_root /root /sbin/init
"""

BOOT = f"""
set -eu
root=$1
cd "$root"
rm -f etc/hostname etc/resolv.conf etc/ssh/ssh_host_* boot/initrd.img-* initrd.img*
rm -f etc/apt/sources.list etc/apt/sources.list.d/* etc/apt/apt.conf.d/99mmdebstrap
: > etc/machine-id
for unit in {" ".join(MASKED)}; do ln -sf /dev/null "etc/systemd/system/$unit"; done
ln -sf /lib/systemd/system/multi-user.target etc/systemd/system/default.target
mkdir -p etc/systemd/system.conf.d etc/systemd/system/service.d
cat > etc/systemd/system.conf.d/slow.conf <<END
[Manager]
DefaultTimeoutStartSec=1h
DefaultDeviceTimeoutSec=1h
END
printf '[Service]\\nWatchdogSec=0\\n' > etc/systemd/system/service.d/slow.conf
echo event_timeout=3600 >> etc/udev/udev.conf

version=$(ls lib/modules)
mkdir -p tmp/initrd/bin tmp/initrd/dev tmp/initrd/root tmp/initrd/modules
cp bin/busybox tmp/initrd/bin
cat > tmp/initrd/init <<'END'
{INIT}END
chmod +x tmp/initrd/init
number=10
for module in $(chroot . modprobe -S "$version" --show-depends -a virtio_pci virtio_scsi sd_mod ext4 |
        awk '$1 == "insmod" && !seen[$2]++ {{print $2}}'); do
    number=$((number + 1))
    case $module in *.xz) unpack=xzcat ;; *) unpack=cat ;; esac
    chroot . busybox $unpack "$module" > "tmp/initrd/modules/$number.ko"
done
chroot . sh -c 'cd /tmp/initrd && find . | busybox cpio -o -H newc' > boot/initrd
rm -r tmp/initrd
mkdir -p boot/grub
cat > boot/grub/grub.cfg <<END
linux /boot/vmlinuz-$version {KERNEL_OPTIONS}
initrd /boot/initrd
boot
END
chroot . grub-mkimage -O i386-pc -p '(hd0,msdos1)/boot/grub' -o /boot/grub/core.img \\
    biosdisk part_msdos ext2 normal linux boot
"""
"""Trims the boot, and sets up the initrd and GRUB. Leaves the shell in the root."""

CLOUD = f"""
sed -i '/^linux /s/$/ net.ifnames=0/' boot/grub/grub.cfg
echo 'LoginGraceTime 0' > etc/ssh/sshd_config.d/slow.conf
cat > etc/cloud/cloud.cfg.d/99-lab.cfg <<'END'
{CLOUD_CONFIG}END
chroot . python3 -m compileall -q /usr/lib/python3 >/dev/null
"""

# grub-install needs a block device. By default, boot.img loads core.img from the sectors after it.
PACK = f"""
set -eu
cd "$1"
cat root/usr/lib/grub/i386-pc/boot.img root/boot/grub/core.img > root/disk.raw
truncate -s {DISK_MIB}M root/disk.raw
dd if=/dev/zero of=root/disk.raw bs=1 seek=440 count=70 conv=notrunc
echo 'start={ROOT_OFFSET // 512}, bootable' | chroot root sfdisk --no-tell-kernel /disk.raw
mv root/disk.raw disk.raw
mke2fs -q -t ext4 -E offset={ROOT_OFFSET},nodiscard,lazy_itable_init=0,lazy_journal_init=0 -d root \\
    disk.raw {DISK_MIB - (ROOT_OFFSET >> 20)}M
"""


@dataclass(frozen=True)
class Recipe:
    """``customize``: a shell script that gets the root; ``pack``: one that gets the directory above the
    root, and writes disk.raw there."""

    name: str
    packages: Sequence[str]
    excluded: Sequence[str]
    customize: str
    pack: str


CLOUD_GUEST = Recipe("debian-guest", PACKAGES, EXCLUDED, BOOT + CLOUD, PACK)


def image_path(recipe: Recipe = CLOUD_GUEST) -> Path:
    """Return the cache path of the image; its name has a hash of the recipe."""
    digest = hashlib.sha256(f"{own_suite()} {recipe}".encode()).hexdigest()
    return CACHE / f"{recipe.name}-{digest[:12]}.qcow2"


def ensure_debian_guest(recipe: Recipe = CLOUD_GUEST) -> Path:
    """Return the qcow2 image, building it first if it is not cached. Raises LabError.

    The guest boots from a disk on a virtio SCSI controller.
    """
    image = image_path(recipe)
    with alone(CACHE / f"{recipe.name}.lock", "builds the Debian guest"):
        if not image.exists():
            require_room(CACHE, BUILD_MIB, "The Debian guest")
            _build(recipe, image)
    return image


def _build(recipe: Recipe, image: Path) -> None:
    directory = image.with_suffix(".build")
    directory.mkdir(exist_ok=True)
    options = [f"--dpkgopt=path-exclude={pattern}" for pattern in recipe.excluded]
    root = directory / "root"
    if not root.exists():  # else an earlier build failed after this step
        build_root("Building the Debian guest", root, own_suite(), recipe.packages, recipe.customize, options)
    script = f"{recipe.pack}qemu-img convert -f raw -O qcow2 disk.raw disk.qcow2"
    argv = ["sh", "-c", script, "sh", str(directory)]
    run_step("Writing the Debian guest's disk", argv, log=CACHE / f"{recipe.name}.log")
    (directory / "disk.qcow2").rename(image)
    shutil.rmtree(directory)
