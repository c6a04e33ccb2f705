"""The scheduler deletes expired volumes with lost writes, and nothing else."""

from lab import wait_for
from lab.storage.btrfs import mount_btrfs
from tests.lab.replication.support_replication import sh

SET_ASIDE = """
import time
from quorate.guests.core.replicas.lost_writes import keep_lost_writes
from quorate.node.host import Host
from quorate.storage.storages import Storages

storages = Storages(Host())
for storage in ("local", "btrfs"):
    for entry in storages.volumes(storage):
        print(entry["volid"], *(keep_lost_writes(Host(), entry["volid"], int(time.time()) - days * 86400)
                                for days in (6, 8)))
"""


def test_scheduler_deletes_only_the_expired_volumes(new_lab):
    (node,) = new_lab(nodes=1).nodes
    mount_btrfs(node, "/mnt/btrfs")
    node.systemctl("stop", "pvescheduler")
    sh(node, "pvesm add btrfs btrfs --path /mnt/btrfs --content images,rootdir")
    sh(node, "qm create 100 --scsi0 local:0.01 --scsi1 btrfs:0.01")
    sh(node, "pvesm alloc btrfs 100 subvol-100-disk-1.subvol 0 --format subvol")
    node.write_file("/etc/pve/replication.cfg", "local: 100-0\n\tdisable\n\ttarget n2\n\tkeep_lost 7\n")
    disks, recent, expired = zip(*map(str.split, node.python(SET_ASIDE).splitlines()), strict=True)
    sh(node, "pvesm alloc local 100 vm-100-lost-1-mine.raw 1M")
    assert len(disks) == 3
    assert set(sh(node, "pvesr lost").split()) >= {*recent, *expired, "never"}

    node.systemctl("start", "pvescheduler")
    wait_for(
        lambda: sh(node, "journalctl -u pvescheduler").count("have expired") == 3,
        timeout=120,
        what="the expiry",
    )
    left = {word for word in sh(node, "pvesm list local; pvesm list btrfs").split() if ":100/" in word}
    assert left == {*disks, *recent, "local:100/vm-100-lost-1-mine.raw"}
