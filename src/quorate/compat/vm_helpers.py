"""Released functions for VMs that quorate no longer calls."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping

from quorate.base.clock import Clock
from quorate.guests.core.managed import find_managed
from quorate.guests.core.running_reports import reporting_nodes
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.migration.sockets import failing
from quorate.guests.migration.vm.transfer import Say
from quorate.guests.qemu.config.drives import Drive
from quorate.guests.qemu.disks.block_jobs import BlockJobs
from quorate.guests.qemu.disks.firmware import KEY, firmware_of, flash_drives
from quorate.guests.qemu.hardware.context import NodeFacts
from quorate.guests.qemu.hardware.items import arguments
from quorate.guests.qemu.qmp.kept_monitor import KeptMonitor
from quorate.guests.qemu.run.running_guests import KEY as STATUS_KEY
from quorate.node.host import Host


def check_unmanaged(host: Host, vmid: int) -> None:
    """Raise MigrationError if HA manages the VM, so that only HA may migrate it."""
    with failing():
        if find_managed(host, "qemu", vmid) is not None:
            raise MigrationError(
                f"VM {vmid} is HA-managed: migrate it with 'qm migrate' or 'ha-manager migrate'"
            )


def wait_until_equal(monitor: KeptMonitor, name: str, say: Say, clock: Clock) -> None:
    """Wait until the mirror job ``name`` is ready. Raises MigrationError."""
    with failing():
        BlockJobs(monitor, clock, say, [name]).wait_ready()


def firmware_options(conf: Mapping[str, str], path_of: Callable[[str], str]) -> Iterator[str]:
    """Yield the flash drives as arguments, for EFI disks that are files of the exact size."""
    if (files := firmware_of(conf)) is not None:
        drive = Drive.parse(conf[KEY]) if KEY in conf else None
        yield from arguments(flash_drives(files, drive, NodeFacts(kvm=False, processors=1, path_of=path_of)))


def node_running(host: Host, vmid: int) -> str | None:
    """Return another node that can be reached and runs the VM. Raises CfsError."""
    return next(iter(reporting_nodes(host, vmid, STATUS_KEY)), None)
