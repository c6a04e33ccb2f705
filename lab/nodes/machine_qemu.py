"""Nodes as emulated machines with Debian's kernel: slow, but with KVM and ZFS inside."""

from __future__ import annotations

import hashlib
import shlex
import sys
from collections.abc import Mapping
from pathlib import Path

from lab.nodes import slow_clock
from lab.nodes.machine import MachineBackend
from lab.nodes.machine_boot import CACHED, INIT, LIVE
from lab.packages import ensure_packages
from lab.progress import run_step
from lab.roots.archive import Archive, building
from lab.roots.base import CACHE, ensure_base
from lab.roots.releases import own_suite
from lab.roots.zfs import ensure_zfs_modules

CPU = "max,la57=off,erms=off,avx=off,avx2=off"
"""Without the features that are slower to emulate than the code that replaces them."""
BUILD_MIB = 700
INITRD_MODULES = "virtio_pci virtio_blk virtio_net crc32c_generic ext4 9pnet_virtio 9p"
BUILD = f"""set -eu
if [ -d usr/lib/modules ]; then mv usr/lib lib; fi
version=$(ls lib/modules)
mv boot/vmlinuz-* vmlinuz
rm -rf boot usr
cd "lib/modules/$version/kernel"
rm -rf sound drivers/gpu drivers/media drivers/iio drivers/staging drivers/net/wireless drivers/net/ethernet
cd "$OLDPWD"
depmod -b . "$version"
mkdir -p initramfs/dev initramfs/root
cp "$1/usr/bin/busybox" initramfs
modules=$(modprobe -d . -S "$version" -C /dev/null --show-depends -a {INITRD_MODULES})
{{
  echo '#!/busybox sh'
  for module in $(echo "$modules" | awk '$1 == "insmod" && !seen[$2]++ {{ print $2 }}'); do
    cp "$module" initramfs
    echo "/busybox insmod /${{module##*/}}"
  done
  echo '/busybox mount -t devtmpfs dev /dev'
  echo '/busybox mount -t ext4 /dev/vda /root'
  echo '/busybox mount --move /dev /root/dev'
  echo 'exec /busybox switch_root /root {INIT}'
}} > initramfs/init
chmod 755 initramfs/init
(cd initramfs && find . | ./busybox cpio -o -H newc) > initrd
rm -r initramfs
"""
ADD_ZFS = """set -eu
cp -al "$1/." .
rm lib/modules/*/modules.dep*
cp -r "$2" "lib/modules/$3/zfs"
depmod -b . "$3"
"""
COMMAND_LINE = (
    "console=ttyS0 loglevel=4 net.ifnames=0 panic=-1 systemd.show_status=error systemd.log_color=0 "
    # checks and hardening that only cost time under emulation, or misfire on a busy machine
    "mitigations=off no_timer_check cryptomgr.notests nowatchdog tsc=reliable init_on_alloc=0 audit=0 "
    "norandmaps rcupdate.rcu_cpu_stall_suppress=1 "
    "modprobe.blacklist=ata_piix,ata_generic,floppy,psmouse,pcspkr,i2c_piix4,evdev,button,serio_raw,joydev"
)
IOMMU_DEVICES = (
    "intel-iommu,intremap=on,caching-mode=on",
    "pcie-root-port,id=port1,chassis=1,addr=0x10",
    "nvme,bus=port1,serial=spare,drive=nvme",
    "pcie-root-port,id=port2,chassis=2,addr=0x11",
    "qemu-xhci,bus=port2,id=xhci",
    "usb-storage,bus=xhci.0,port=1,drive=stick",
)
"""Each root port is an IOMMU group: an NVMe disk at 01:00.0, a USB controller with a stick at 02:00.0."""
IOMMU_DISK_BYTES = 32 << 20
NINE_P = "mount -t 9p -o trans=virtio,version=9p2000.L,msize=512000"


class QemuBackend(MachineBackend):
    slowness = 30
    token = 6000
    spare_disk = "/dev/vdb"
    nic_prefix = "eth"
    mount_exports = f"{NINE_P},cache=loose cached {CACHED}\n{NINE_P},cache=mmap live {LIVE}"

    def install(self) -> None:
        ensure_packages(["qemu-system-x86"])
        super().install()
        (self.dir / "clock.so").symlink_to(slow_clock.ensure_library())
        for disk in ("nvme.img", "stick.img") if self.hardware.iommu else ():
            with (self.dir / disk).open("wb") as image:
                image.truncate(IOMMU_DISK_BYTES)

    def ensure_kernel(self) -> Path:
        kernel = ensure_debian_kernel()
        return _ensure_kernel_with_zfs(kernel) if self.hardware.zfs else kernel

    def run_script(self, nics: Mapping[str, str]) -> str:
        started = (self.record.node_dir("n1") / "clock.so").lstat().st_mtime
        argv = ["env", f"LD_PRELOAD={self.dir}/clock.so"]
        # Always emulated: where the machine is itself a guest, nested KVM may exist and still hang
        argv += ["qemu-system-x86_64", "-accel", "tcg", "-cpu", CPU, "-m", str(self.memory)]
        argv += ["-nodefaults", "-display", "none", "-no-reboot", "-serial", "stdio"]
        argv += ["-rtc", f"base={slow_clock.current_time(started)},clock=vm"]
        argv += ["-qmp", "unix:qmp.socket,server=on,wait=off"]
        command_line = COMMAND_LINE
        if self.hardware.iommu:
            command_line += " intel_iommu=on iommu=pt"
            argv += ["-machine", "q35,kernel-irqchip=split"]
            for disk in ("nvme", "stick"):
                argv += ["-drive", f"file={disk}.img,format=raw,if=none,id={disk}"]
            argv += [word for device in IOMMU_DEVICES for word in ("-device", device)]
        argv += ["-kernel", "kernel/vmlinuz", "-initrd", "kernel/initrd", "-append", command_line]
        for disk in ("root.img", "spare.img"):
            # unsafe only towards the machine's own crash: a power cut still loses the node's page cache
            argv += ["-drive", f"file={disk},format=raw,if=virtio,cache=unsafe,discard=unmap"]
        for tag in ("cached", "live"):
            export = f"local,path=export/{tag},mount_tag={tag}"
            argv += ["-virtfs", f"{export},security_model=passthrough,multidevs=remap"]
        for tap, address in nics.items():
            argv += ["-netdev", f"tap,id={tap},ifname={tap},script=no,downscript=no"]
            argv += ["-device", f"virtio-net-pci,netdev={tap},mac={address},romfile="]
        carrier = [sys.executable, "-I", str(Path(__file__).with_name("carrier.py")), "qmp.socket"]
        return (
            'ulimit -n "$(ulimit -Hn)"\n'  # 9p holds a descriptor for each cached file
            f"{shlex.join(carrier)} &\nexec {shlex.join(argv)}"
        )


def ensure_debian_kernel() -> Path:
    """Return a directory with ``vmlinuz``, ``initrd`` and ``lib/modules``. Raises LabError."""
    target = CACHE / f"kernel-{own_suite()}-{hashlib.sha256(BUILD.encode()).hexdigest()[:12]}"
    with building(target, "the nodes' kernel", BUILD_MIB) as partial:
        if partial:
            ensure_packages(["kmod"])
            archive = Archive()
            archive.update()
            archive.unpack([archive.dependency("linux-image-amd64", r"linux-image-\d.*")], partial)
            argv = ["sh", "-c", BUILD, "sh", str(ensure_base(own_suite()))]
            run_step("Building the nodes' initrd", argv, log=CACHE / "kernel.log", cwd=partial)
    return target


def _ensure_kernel_with_zfs(kernel: Path) -> Path:
    version = next((kernel / "lib/modules").iterdir()).name
    target = kernel.with_name(f"{kernel.name}-zfs")
    with building(target, "the nodes' kernel with ZFS", BUILD_MIB) as partial:
        if partial:
            argv = ["sh", "-c", ADD_ZFS, "sh", str(kernel), str(ensure_zfs_modules(version)), version]
            run_step("Adding ZFS to the nodes' kernel", argv, log=CACHE / "kernel.log", cwd=partial)
    return target
