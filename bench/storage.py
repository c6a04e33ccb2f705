"""The part `storage`: copies and streams against the native tools, their memory and space, and listings.

LVM runs on User-Mode Linux, so only its ratios mean anything. ZFS is left out: it needs an emulated machine.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

from bench import lines
from bench.measure import Figures, Report
from lab import Lab, LabError
from lab.cluster import wait_mounted
from lab.guests.checking_vm import PYTHON
from lab.storage.btrfs import mount_btrfs
from lab.storage.ceph import ADMIN_KEYRING, CONFIG, ExternalCeph

DATA_MIB = {"dir": 1024, "btrfs": 1024, "rbd": 256, "lvmthin": 768}
MAX_ROUNDS = 5
"""Keeps a run within a quarter of an hour."""
LISTED = 1000
SECONDS = 1800.0
_SCRIPT = Path(__file__).with_name("storage_node.py")
_ADD = {
    "dir": "pvesm add dir dir --path /srv/dir --content images",
    "btrfs": "pvesm add btrfs btrfs --path /srv/btrfs --content images",
    "rbd": f"pvesm add rbd rbd --monhost {{address}} --keyring {ADMIN_KEYRING}",
    "lvmthin": "vgcreate --metadatasize 4M bench {disk}; lvcreate --thinpool data -L 2G bench;"
    " pvesm add lvmthin lvmthin --vgname bench --thinpool data",
}
_NAMES = f"seq -f vm-200-disk-%g {LISTED}"
_POPULATE = {
    "dir": f"mkdir /srv/dir/images/200; cd /srv/dir/images/200; qemu-img create -q -f qcow2 /tmp/empty 1G;"
    f" {_NAMES} | xargs -I@ cp --sparse=always /tmp/empty @.qcow2",
    "btrfs": f"mkdir /srv/btrfs/images/200; cd /srv/btrfs/images/200; for name in $({_NAMES}); do"
    " btrfs -q subvolume create $name; truncate -s 1G $name/disk.raw; done",
    "rbd": f"{_NAMES} | /usr/bin/python3 -c 'import sys, rados, rbd\n"
    'with rados.Rados(conffile="") as ceph, ceph.open_ioctx("rbd") as pool:\n'
    "    for name in sys.stdin: rbd.RBD().create(pool, name.strip(), 1 << 30, features=1)'",
}
_GUESTS = """mkdir -p /etc/pve/nodes/n1/qemu-server; for id in $(seq 1001 {last}); do
printf 'scsi0: dir:%s/vm-%s-disk-0.raw\\n' $id $id > /etc/pve/local/qemu-server/$id.conf; done"""
_THIN_VOLUME = """vm-200-disk-{number} {{
id = "{number:032}" status = ["READ", "WRITE", "VISIBLE"] segment_count = 1
segment1 {{
start_extent = 0 extent_count = 1 type = "thin" thin_pool = "data" transaction_id = 0 device_id = {number}
}} }}
"""


def storage(figures: Figures, rounds: int, report: Report, *, only: str = "") -> None:
    """Measure each type with ``only`` in its name. A type that fails is listed as missing."""
    for options, kinds in (({"ceph": True}, ("dir", "btrfs", "rbd")), ({"kernel": "uml"}, ("lvmthin",))):
        if chosen := [kind for kind in kinds if only in kind]:
            with _lab(options) as lab:
                for kind in chosen:
                    report(f"storage of type {kind}")
                    try:
                        _measure(figures, lab, kind, min(rounds, MAX_ROUNDS))
                    except LabError as error:  # the other types are worth having
                        report(f"{kind} could not be measured: {error}")
                        figures.missing[kind] = str(error).strip().splitlines()[-1]


@contextmanager
def _lab(options: dict[str, Any]) -> Iterator[Lab]:
    with Lab(nodes=1, daemons=False, **options) as lab:
        (node,) = lab.nodes
        node.systemctl("unmask", "pve-cluster")
        node.systemctl("start", "pve-cluster")
        wait_mounted(node)
        yield lab


def _measure(figures: Figures, lab: Lab, kind: str, rounds: int) -> None:
    (node,) = lab.nodes

    def shell(script: str) -> None:
        node.run(["env", f"CEPH_CONF={CONFIG}", "sh", "-ec", script], timeout=SECONDS)

    def record(*arguments: object) -> None:
        argv = ["env", f"CEPH_CONF={CONFIG}", PYTHON, "-", *map(str, arguments)]
        output = node.run(argv, input=_SCRIPT.read_text(), timeout=SECONDS).stdout
        for name, values in json.loads(output.splitlines()[-1]).items():
            for value in values:
                figures.add_value(lines.STORAGE[kind][name], value)

    if kind == "rbd":
        ExternalCeph(node).create()
    elif kind == "btrfs":
        mount_btrfs(node, "/srv/btrfs", gib=4)
    shell(_ADD[kind].format(address=node.address(), disk=node.spare_disk if kind == "lvmthin" else ""))
    record(kind, kind, DATA_MIB[kind], rounds)
    if kind == "dir":
        _measure_free(figures, lab, rounds)
    if kind == "lvmthin":  # written as metadata, since 1,000 calls of lvcreate would take many minutes
        shell("vgcfgbackup -f /tmp/bench.vg bench")
        volumes = "".join(_THIN_VOLUME.format(number=number) for number in range(1, LISTED + 1))
        metadata = re.sub(r"logical_volumes \{\n", rf"\g<0>{volumes}", node.read_file("/tmp/bench.vg"))
        node.write_file("/tmp/bench.vg", metadata)
        shell("vgchange -an bench; vgcfgrestore --force -f /tmp/bench.vg bench")
    else:
        shell(_POPULATE[kind])
    record(kind)


def _measure_free(figures: Figures, lab: Lab, rounds: int) -> None:
    """Count the CPU time of all of the node's processes: pmxcfs serves the configs that are searched."""
    (node,) = lab.nodes
    statistics = lab.record.cgroup / node.name / "cpu.stat"
    for count, line in lines.FREE.items():
        node.run(["sh", "-ec", _GUESTS.format(last=1000 + count)], timeout=SECONDS)
        for _ in range(rounds):
            node.run(["pvesm", "alloc", "dir", "1001", "vm-1001-disk-9.raw", "4M"])
            before = int(statistics.read_text().split()[1])
            node.run(["pvesm", "free", "dir:1001/vm-1001-disk-9.raw"])
            figures.add_value(line, (int(statistics.read_text().split()[1]) - before) / 1000)
    node.run(["sh", "-ec", "rm /etc/pve/local/qemu-server/*.conf"], timeout=SECONDS)
