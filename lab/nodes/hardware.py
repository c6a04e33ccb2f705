"""Which kernel the nodes of a lab run, and the resources of nodes that have their own."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path

from lab.record import write_atomically

SHARED_KERNEL = "shared"
DEFAULT_MEMORY_MIB = 1536
"""A node with all our daemons uses about half of this."""
FILE = "hardware.json"


@dataclass(frozen=True, slots=True)
class Hardware:
    """``memory``: MiB per node. ``zfs``: whether the nodes get the ZFS modules and tools.

    ``ceph``: whether they get Ceph's packages. ``iommu``: whether they get one, and devices to pass through.
    """

    kernel: str = SHARED_KERNEL
    memory: int | None = None
    zfs: bool = False
    ceph: bool = False
    iommu: bool = False

    @classmethod
    def load(cls, lab_dir: Path) -> Hardware:
        try:
            return cls(**json.loads((lab_dir / FILE).read_text()))
        except FileNotFoundError:
            return cls()

    def save(self, lab_dir: Path) -> None:
        write_atomically(lab_dir / FILE, json.dumps(asdict(self)))
