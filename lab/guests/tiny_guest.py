"""A guest that counts: a Linux of 16 MB whose only purpose is to notice when its memory or time is lost.

It writes one number after the other to its second serial port, and now and then one to its first disk. A VM
boots it by the option ``args``; see `config`.
"""

from __future__ import annotations

import gzip
import hashlib
import os
import shutil
import stat
import subprocess
import tempfile
from collections.abc import Iterable, Iterator
from pathlib import Path

from lab.alone import alone
from lab.errors import LabError
from lab.node import Node
from lab.packages import ADVICE
from lab.progress import run_step
from lab.roots.base import CACHE, ensure_base
from lab.roots.releases import own_suite

PLACE = "/var/lib/vz/template/tiny"
"""Where nodes have its files."""
KERNEL = "linux-image-cloud-amd64"
MODULES = [
    "virtio_ring",
    "virtio",
    "virtio_pci_legacy_dev",
    "virtio_pci_modern_dev",
    "virtio_pci",
    "virtio_blk",
    "scsi_common",
    "scsi_mod",
    "sd_mod",
    "virtio_scsi",
    "cdrom",
    "sr_mod",
    "isofs",
    "failover",
    "net_failover",
    "virtio_net",
    "virtio_balloon",
    "evdev",
    "button",
]
"""In the order in which they need each other; those that are built in are skipped."""

INIT = r"""#!/bin/busybox sh
busybox mount -t proc proc /proc; busybox mount -t sysfs sys /sys; busybox mount -t devtmpfs dev /dev
busybox --install -s /bin
while read m; do insmod $m; done < /etc/modules
fill=0; for w in $(cat /proc/cmdline); do case $w in fill=*) fill=${w#fill=};; esac; done
(acpid -f -d >/dev/null 2>&1 &)
D=/dev/sda; [ -b $D ] || D=/dev/vda
if [ $fill != 0 ]; then
  mount -t tmpfs -o size=100% tmpfs /tmp
  head -c ${fill}M /dev/urandom > /tmp/fill
fi
stty -F /dev/ttyS1 raw 2>/dev/null
echo "GUEST-READY" >/dev/console
(n=0; while :; do
  n=$((n+1)); echo $n >/dev/ttyS1
  [ $((n % 50)) = 0 ] && [ -b $D ] &&
    printf '%-512s' $n | dd of=$D bs=512 seek=1 conv=notrunc,fsync 2>/dev/null
  usleep 20000
done) &
while :; do setsid cttyhack sh; sleep 1; done
"""
POWER_BUTTON = "#!/bin/sh\nsync; poweroff -f\n"


def config(name: str, *, memory: int = 128, fill: int = 0, disk: str | None = None) -> dict[str, str]:
    """Options for ``qm create``. ``fill``: MiB of memory that it writes once; ``disk``: ``STORAGE:GIB``."""
    words = f"console=ttyS0 quiet no_timer_check fill={fill}"
    args = (
        f'-kernel {PLACE}/vmlinuz -initrd {PLACE}/initrd.img -append "{words}"'
        f" -chardev file,id=count,path={count_file(name)},append=on -device isa-serial,chardev=count"
    )
    options = {
        "name": name,
        "memory": str(memory),
        "kvm": "0",
        "serial0": "socket",
        "vga": "serial0",
        "scsihw": "virtio-scsi-pci",
        "args": args,
    }
    return options if disk is None else {**options, "scsi0": disk}


def count_file(name: str) -> str:
    """What it has counted on a node."""
    return f"/var/log/{name}.count"


def install(node: Node) -> None:
    """Give a node the files that a VM of it boots from."""
    place = Path(f"/proc/{node.init}/root{PLACE}")
    place.mkdir(parents=True, exist_ok=True)
    for file in ensure_tiny_guest().iterdir():
        shutil.copyfile(file, place / file.name)


def ensure_tiny_guest() -> Path:
    """The directory with ``vmlinuz`` and ``initrd.img``, made now if need be. Raises LabError."""
    key = hashlib.sha256("\n".join([INIT, POWER_BUTTON, *MODULES]).encode()).hexdigest()[:12]
    target = CACHE / f"tiny-guest-{key}"
    if target.is_dir():
        return target
    base = ensure_base(own_suite())
    with alone(CACHE / "build.lock", "builds the guest that counts"):
        if not target.is_dir():
            with tempfile.TemporaryDirectory(prefix="quorate-guest-") as scratch:
                _build(Path(scratch), base / "bin/busybox", target)
    return target


def _build(scratch: Path, busybox: Path, target: Path) -> None:
    kernel = load_kernel(scratch)
    partial = target.with_name(f"{target.name}.partial")
    shutil.rmtree(partial, ignore_errors=True)
    partial.mkdir(parents=True)
    shutil.copyfile(next((kernel / "boot").glob("vmlinuz-*")), partial / "vmlinuz")
    (partial / "initrd.img").write_bytes(gzip.compress(archive(_files(kernel, busybox)), 6, mtime=0))
    partial.rename(target)


def load_kernel(scratch: Path) -> Path:
    """Debian's kernel with its modules, as its package has them. Raises LabError."""
    package = _kernel_package()
    log = CACHE / "tiny-guest.log"
    run_step("Loading a kernel", ["apt-get", "download", package], log=log, advice=ADVICE, cwd=scratch)
    subprocess.run(["dpkg-deb", "-x", str(next(scratch.glob("*.deb"))), str(scratch / "k")], check=True)
    return scratch / "k"


def _kernel_package() -> str:
    said = subprocess.run(
        ["apt-cache", "depends", KERNEL], capture_output=True, text=True, check=False
    ).stdout
    found = [line.split()[-1] for line in said.splitlines() if "Depends: linux-image-" in line]
    if not found:
        raise LabError(f"apt does not know the package {KERNEL}. Run apt-get update. {ADVICE}")
    return found[0]


def archive(files: Iterable[tuple[str, int, bytes, int]]) -> bytes:
    """An initial file system, as the kernel unpacks it (cpio, form "newc"). By file: name, mode, content,
    device."""
    end = ("TRAILER!!!", 0, b"", 0)
    return b"".join(_entry(number, *entry) for number, entry in enumerate([*files, end], 1))


def _files(kernel: Path, busybox: Path) -> Iterator[tuple[str, int, bytes, int]]:
    """As `archive` takes them."""
    for name in ("bin", "lib", "proc", "sys", "dev", "etc", "etc/acpi", "etc/acpi/PWRF", "tmp"):
        yield name, stat.S_IFDIR | 0o755, b"", 0
    yield "dev/console", stat.S_IFCHR | 0o600, b"", os.makedev(5, 1)
    yield "bin/busybox", stat.S_IFREG | 0o755, busybox.read_bytes(), 0
    yield "bin/sh", stat.S_IFLNK | 0o777, b"busybox", 0
    listed = ""
    for module in MODULES:
        for path in sorted(kernel.glob(f"lib/modules/*/kernel/**/{module}.ko"))[:1]:
            yield f"lib/{path.name}", stat.S_IFREG | 0o644, path.read_bytes(), 0
            listed += f"/lib/{path.name}\n"
    yield "etc/modules", stat.S_IFREG | 0o644, listed.encode(), 0
    yield "etc/acpi/PWRF/00000080", stat.S_IFREG | 0o755, POWER_BUTTON.encode(), 0
    yield "init", stat.S_IFREG | 0o755, INIT.encode(), 0


def _entry(number: int, name: str, mode: int, content: bytes, device: int) -> bytes:
    numbers = (
        number,
        mode,
        0,
        0,
        1,
        0,
        len(content),
        0,
        0,
        os.major(device),
        os.minor(device),
        len(name) + 1,
        0,
    )
    head = b"070701" + b"".join(b"%08X" % each for each in numbers)
    return _padded(head + name.encode() + b"\0") + _padded(content)


def _padded(data: bytes) -> bytes:
    return data + b"\0" * (-len(data) % 4)
