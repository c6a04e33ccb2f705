"""The path and parameters of the operations on VMs, and their `GuestApi`."""

from __future__ import annotations

from typing import Final

from quorate.api.operations.nodes.guest.common import GuestApi
from quorate.api.operations.nodes.parameters import NODE
from quorate.schema import (
    Parameter,
    String,
)

PATH: Final = "/nodes/{node}/qemu/{vmid}"
VMID: Final = String(description="ID of the VM.", format="pve-vmid")
ONE: Final[dict[str, Parameter]] = {"node": NODE, "vmid": VMID}
WORKING_STORAGE: Final = String(
    description="Without effect: disks are read directly from an OVA archive, so no scratch space is needed.",
    format="pve-storage-id",
    optional=True,
)

API: Final = GuestApi("qemu", "qm", "VM", ONE)
run_task, checked_host, ha_resource = API.run_task, API.checked_host, API.ha_resource
