"""The part `backup`: CPU time of a running VM's backup and restore against ``zstd``, and the workers' memory.

CPU time is that of the node's whole cgroup, so it includes QEMU, the compressor and Python's start.
"""

from __future__ import annotations

from bench import lines
from bench.costs import costed_node
from bench.measure import Figures, Report

COPIES = 3
"""Of the node's /usr in the guest's file system: about 2 GiB of real data."""
_CREATE = """
qm create 100 --kvm 0 --memory 32 --freeze 1 --scsihw virtio-scsi-pci {disks}
qm create 101 --kvm 0 --memory 32 --freeze 1 --virtio0 bench:1024,format=raw
qm create 102 --kvm 0 --memory 32 --virtio0 bench:0.004,format=raw
mke2fs -q -t ext4 -d /usr /srv/usr.raw 2G
for disk in /srv/bench/images/100/*; do cp --sparse=always /srv/usr.raw $disk; done
rm /srv/usr.raw
for gib in 0 500 1023; do qemu-io -f raw -c "write -q ${{gib}}G 8M" /srv/bench/images/101/*; done
qm start 100; qm start 101; mkdir /srv/dump; sync -f /srv
"""
_BACK_UP = "vzdump {} --compress zstd --dumpdir /srv/dump; mv /srv/dump/*.zst /srv/a.zst; rm /srv/dump/*"
_RESTORE = "qmrestore /srv/a.zst 200 --storage bench"
_CLEAN = "qm destroy 200; rm -f /srv/a.* /srv/b.*"


def backup(figures: Figures, rounds: int, report: Report) -> None:
    """Measure on one node, whose host needs 10 GiB of free disk space."""
    with costed_node() as node:
        cost = node.cost
        cost(_CREATE.format(disks=" ".join(f"--scsi{n} bench:2,format=raw" for n in range(COPIES))))
        for line, script in ((lines.EMPTY_BACKUP, _BACK_UP.format(102)), (lines.EMPTY_RESTORE, _RESTORE)):
            seconds = cost(script).cpu_seconds
            figures.add_value(line, seconds)
            report(f"{line.name}: {seconds:.1f} {line.unit}")
        cost(_CLEAN)
        for number in range(1, rounds + 1):
            report(f"backup and restore, round {number}")
            saved, restored = cost(_BACK_UP.format(100)), cost(_RESTORE)
            unpacked = cost("zstd -q -d /srv/a.zst -o /srv/a.vma; sync /srv/a.vma")
            packed = cost("zstd -q --threads=1 /srv/a.vma -o /srv/b.zst; sync /srv/b.zst")
            for line, value in (
                (lines.ZSTD, packed.cpu_seconds),
                (lines.BACKUP, saved.cpu_seconds),
                (lines.UNZSTD, unpacked.cpu_seconds),
                (lines.RESTORE, restored.cpu_seconds),
                (lines.BACKUP_MEMORY, max(saved.megabytes, restored.megabytes)),
            ):
                figures.add_value(line, value)
                report(f"{line.name}: {value:.1f} {line.unit}")
            cost(_CLEAN)
        report("a sparse disk of 1 TiB")
        saved, restored = cost(_BACK_UP.format(101)), cost(_RESTORE)
        figures.add_value(lines.SPARSE_BACKUP, saved.cpu_seconds)
        figures.add_value(lines.SPARSE_RESTORE, restored.cpu_seconds)
        figures.add_value(lines.SPARSE_MEMORY, max(saved.megabytes, restored.megabytes))
