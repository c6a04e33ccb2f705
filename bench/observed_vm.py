"""A VM with the checking guest whose QEMU processes send their events to the benchmark."""

from __future__ import annotations

import tempfile
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from bench.plain_qemu import Monitor, listener
from lab import Node
from lab.guests.checking_guest import Pace
from lab.guests.checking_vm import CheckingVM
from lab.storage.shared import share

COMMAND_SECONDS = 1800.0
"""QEMU 7.2 reads all holes of a qcow2 image with preallocated metadata, which takes minutes for 1 TiB."""


class ObservedVM:
    """``node``: where the VM is; ``other``: the target of its next migration."""

    def __init__(self, guest: CheckingVM, accept: Callable[[], Monitor]) -> None:
        self.guest = guest
        self.node, self.other = guest.nodes
        self._accept = accept
        self._monitor: Monitor | None = None

    def start(self) -> None:
        self._monitor = self._launch("start")
        self.guest.wait_for_progress(self.node)

    def migrate_online(self, kind: str) -> tuple[Monitor, Monitor]:
        """Migrate, check the guest's RAM, and return the monitors of source and target with their events."""
        assert self._monitor
        options = ("--online", "--with-local-disks", "--migration_type", kind)
        source, self._monitor = self._monitor, self._launch("migrate", self.other.name, *options)
        self.node, self.other = self.other, self.node
        self.guest.wait_for_progress(self.node)
        return source, self._monitor

    def migrate_offline(self) -> None:
        self.qm("migrate", self.other.name)
        self.node, self.other = self.other, self.node

    def qm(self, command: str, *arguments: str) -> None:
        self.node.run(["qm", command, str(self.guest.vmid), *arguments], timeout=COMMAND_SECONDS)

    def _launch(self, command: str, *arguments: str) -> Monitor:
        """QEMU sends events only after the greeting, so accept its connection while ``qm`` runs."""
        with ThreadPoolExecutor(1) as pool:
            monitor = pool.submit(self._accept)
            self.qm(command, *arguments)
            return monitor.result()


@contextmanager
def observed_vm(nodes: Sequence[Node], vmid: int, pace: Pace, **options: object) -> Iterator[ObservedVM]:
    """Create a VM on the first node, and destroy it at the end. ``options``: those of ``qm create``."""
    mountpoint = f"/mnt/bench-{vmid}"
    with (
        tempfile.TemporaryDirectory(prefix="quorate-bench-") as directory,
        listener(Path(directory, "qmp")) as accept,
    ):
        share(Path(directory), nodes, mountpoint)
        guest = CheckingVM(nodes, vmid)
        guest.create(nodes[0], args=f"{guest.arguments(pace)} -qmp unix:{mountpoint}/qmp", **options)
        vm = ObservedVM(guest, accept)
        try:
            yield vm
        finally:
            vm.node.run(["qm", "stop", str(vmid), "--skiplock", "1"], check=False)
            vm.node.run(["qm", "destroy", str(vmid), "--skiplock", "1"], check=False)
