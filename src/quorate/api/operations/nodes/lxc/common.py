"""The path and parameters of the operations on containers, and their `GuestApi`."""

from __future__ import annotations

from typing import Final

from quorate.api.operations.nodes.guest.common import GuestApi
from quorate.api.operations.nodes.parameters import NODE
from quorate.schema import Parameter, String

PATH: Final = "/nodes/{node}/lxc/{vmid}"
VMID: Final = String(description="ID of the container.", format="pve-vmid")
ONE: Final[dict[str, Parameter]] = {"node": NODE, "vmid": VMID}

API: Final = GuestApi("lxc", "vz", "container", ONE)
run_task, checked_host, ha_resource = API.run_task, API.checked_host, API.ha_resource
