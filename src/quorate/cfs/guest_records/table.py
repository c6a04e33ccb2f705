"""The table of what the cluster records about a guest. It owns the paths in /etc/pve; `events` walks it.

A new record that is named after a VMID needs a row here, or the next guest with that VMID inherits it.
The lifetime test reports such a file without a row.
"""

from __future__ import annotations

from enum import Enum, auto
from pathlib import Path
from typing import Final, NamedTuple

from quorate.cfs.client import Cfs
from quorate.cfs.records import ClusterRecord


class Fate(Enum):
    """What happens to a record when its guest is gone."""

    DELETE = auto()
    KEEP = auto()
    """It describes data that outlives the guest."""
    DISOWN = auto()
    """It stays, but grants nothing to a later guest."""
    EXPIRE = auto()
    """It belongs to a task or a job, which deletes it when it ends or is recovered."""


class Row(NamedTuple):
    path: str
    """Below /etc/pve, or absolute on each node. ``*`` stands for any text."""
    fate: Fate = Fate.DELETE
    node_key: str = ""
    """The JSON key whose values are node names."""

    def at(self, vmid: int | str | None = None, node: str = "", name: str = "") -> str:
        """Return the path of one record. ``name`` replaces ``*``. No record has the VMID None."""
        return self.path.replace("*", "{name}").format(vmid=vmid, node=node, name=name)

    def record(self, cfs: Cfs, vmid: int | str, node: str = "") -> ClusterRecord:
        return ClusterRecord(cfs, self.at(vmid, node))

    def find(self, cfs: Cfs, vmid: int | str = "[0-9]*", node: str = "*") -> list[Path]:
        root = cfs.settings.at("/") if self.is_local else cfs.root
        return sorted(root.glob(self.path.lstrip("/").format(vmid=vmid, node=node)))

    @property
    def directory(self) -> str:
        return self.path.rpartition("/")[0]

    @property
    def is_local(self) -> bool:
        return self.path.startswith("/")


RECORDS: Final = (
    BACKUP_OWNERS := Row("backup-owners/{vmid}.json", Fate.KEEP),
    POSTPONED_BACKUPS := Row("backup-postponed/{vmid}.*"),
    BACKUP_JOBS := Row("backup-status/{vmid}.jobs"),
    RESTORE_TEST := Row("backup-status/{vmid}.restore-test", node_key="node"),
    BACKUP_STATUS := Row("backup-status/{vmid}.json", node_key="node"),
    INHERITED_DNS := Row("cloud-init/{vmid}.json"),
    CONFINEMENT_MODE := Row("confinement/{vmid}"),
    EXPOSED_IMAGES := Row("confinement/images/{vmid}", Fate.KEEP),
    CONFINED_NODE := Row("confinement/nodes/{vmid}.json", node_key="node"),
    DETACHED_DISKS := Row("detached-disks/{vmid}.json"),
    FORMER_POOLS := Row("former-pools/{vmid}.json", Fate.KEEP),  # until the next guest is complete
    RECOVERIES := Row("ha/recovered/{vmid}.{node}", Fate.DISOWN, "owner"),
    HEALTH_MUTES := Row("health-mutes.json", Fate.DISOWN),
    LIVE_RESTORES := Row("live-restores/{vmid}.*", Fate.EXPIRE, "node"),
    LOOSE_VOLUMES := Row("loose-volumes/{vmid}.json", Fate.DISOWN, "node"),
    DRAIN := Row("nodes/{node}/drain.json", Fate.EXPIRE),  # names its guests by their identities
    LEFT_DISKS := Row("nodes/{node}/left-disks/{vmid}", Fate.KEEP),
    LEFT_SNAPSHOTS := Row("nodes/{node}/left-snapshots/{vmid}"),
    REPLICAS := Row("nodes/{node}/replicas/{vmid}"),  # before the marks, which say that a replica is outdated
    RELEASED_VOLUMES := Row("nodes/{node}/released-volumes/{vmid}"),
    RESTORING := Row("nodes/{node}/restoring/{vmid}"),
    CEPH_USERS := Row("priv/ceph-guests/{vmid}.*", Fate.KEEP),  # until Ceph has deleted the user
    FORMER_LIMITS := Row("protection/{vmid}.json"),
    REPLICA_LOSSES := Row("replica-losses/{vmid}"),
    REPLICA_MARKS := Row("replica-marks/{vmid}.*"),
    REVIVED := Row("revived/{vmid}.{node}"),
    SITE_LINKS := Row("sites/guests/{vmid}.json"),
    SITE_REWINDS := Row("sites/rewinds/{vmid}"),
    WRITE_TOKEN := Row("sites/writers/{vmid}"),
    Row("/var/lib/pve-manager/backup-bitmaps/{vmid}.json"),
    Row("/var/lib/pve-manager/expiring-volumes/*-{vmid}-*", Fate.KEEP),
    Row("/var/lib/pve-manager/migrations/{vmid}.*", Fate.EXPIRE),
    Row("/var/lib/pve-manager/own-snapshots/*-{vmid}-*", Fate.KEEP),
    REPLICATION_STATE := Row("/var/lib/pve-manager/pve-replication-state.json", Fate.EXPIRE),
    Row("/var/lib/pve-manager/replica-snapshots/{vmid}.json", Fate.KEEP),
    Row("/var/lib/pve-manager/replica-volumes/{vmid}.json", Fate.KEEP),
    Row("/var/lib/pve-manager/replicas/{vmid}", Fate.KEEP),
    Row("/var/lib/pve-manager/restore-tests/{vmid}.png"),
    Row("/var/lib/vzdump/{vmid}.json", Fate.EXPIRE),
    Row("/var/log/pve/lxc/{vmid}.log*"),
    Row("/var/log/pve/replicate/{vmid}-*"),
    # Last: while it exists, an interrupted clean-up is repeated
    IDENTITY := Row("backup-status/{vmid}.origin"),
)
