"""``move_disk``: a disk moves to another storage of the node, also while the VM runs."""

from __future__ import annotations

from functools import partial
from typing import Final

from quorate.api.operations.nodes.qemu.common import (
    DIGEST,
    ONE,
    PATH,
    SKIPLOCK,
    UPID,
    run_task,
)
from quorate.api.operations.nodes.qemu.rights import require_disks
from quorate.api.operations.nodes.storage_access import authorize
from quorate.guests.migration.move_disk import move_disk
from quorate.guests.qemu.drives import DISKS, UNUSED
from quorate.schema import And, Boolean, Check, Context, Operation, String
from quorate.storage.access import Access


def _move(
    ctx: Context,
    node: str,
    vmid: str,
    disk: str,
    storage: str,
    format: str | None = None,  # noqa: A002
    delete: bool = False,
    digest: str | None = None,
    skiplock: bool = False,
) -> str:
    authorize(ctx, storage, Access.ALLOCATE)
    require_disks(ctx, vmid, [disk])
    work = partial(
        move_disk,
        disk=disk,
        storage=storage,
        form=format,
        delete=delete,
        digest=digest,
        skiplock=skiplock,
    )
    return run_task(ctx, "qmmove", vmid, work, quorum=True)


OPERATIONS: Final = [
    Operation(
        method="POST",
        path=f"{PATH}/move_disk",
        name="move_vm_disk",
        description="Move a disk to another storage, or change its format. The VM may run.",
        handler=_move,
        parameters={
            **ONE,
            "disk": String(
                description="The disk: a drive, efidisk0, tpmstate0 or an unused disk.",
                enum=(*DISKS, *UNUSED),
                typetext="<ideN | sataN | scsiN | virtioN | efidisk0 | tpmstate0 | unusedN>",
            ),
            "storage": String(description="Its new storage.", format="pve-storage-id"),
            "format": String(
                description="Its new format. Default: as before.",
                enum=("raw", "qcow2", "vmdk"),
                optional=True,
            ),
            "delete": Boolean(
                description="Remove the old disk. Default: it stays as an unused one.", optional=True
            ),
            "digest": DIGEST,
            "skiplock": SKIPLOCK,
        },
        returns=UPID,
        permission=And(
            Check("/vms/{vmid}", ("VM.Config.Disk",)),
            Check("/storage/{storage}", ("Datastore.AllocateSpace",)),
        ),
        protected=True,
        proxyto_node=True,
    )
]
