"""The table of backends, by the name that `--kernel` takes."""

from __future__ import annotations

from lab.errors import LabError
from lab.nodes.backend import Backend
from lab.nodes.hardware import SHARED_KERNEL, Hardware
from lab.nodes.machine_qemu import QemuBackend
from lab.nodes.machine_uml import UmlBackend
from lab.nodes.namespaces import NamespaceBackend
from lab.record import Record

BACKENDS: dict[str, type[Backend]] = {SHARED_KERNEL: NamespaceBackend, "uml": UmlBackend, "qemu": QemuBackend}


def check_hardware(hardware: Hardware) -> None:
    """Raise LabError if no backend can provide this hardware."""
    if hardware.kernel not in BACKENDS:
        raise LabError(f"There is no kernel {hardware.kernel!r}. Choose one of: {', '.join(BACKENDS)}.")
    if hardware.iommu and hardware.kernel != "qemu":
        raise LabError("Only emulated nodes can have an IOMMU. Use the kernel qemu.")
    BACKENDS[hardware.kernel].check(hardware)


def backend_for(record: Record, node: str) -> Backend:
    return BACKENDS[Hardware.load(record.dir).kernel](record, node)
