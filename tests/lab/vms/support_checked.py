"""A VM with the checking guest on two nodes, with a second QMP socket for the tests."""

from __future__ import annotations

import subprocess
from contextlib import closing, contextmanager
from pathlib import Path

from bench.plain_qemu import Monitor
from lab import wait_for
from lab.guests.checking_guest import USED_BYTES, Pace
from lab.guests.checking_vm import CheckingVM
from tests.lab.vms.support_counting import left_behind

MIB = 1 << 20
TASK_SECONDS = 300.0
DATA = "/mnt/data"
PACE = Pace(working_set_mib=2, pages_per_step=64)


class TestedVM(CheckingVM):
    """Starts on the first node."""

    __test__ = False

    def boot(self, *disks, **options):
        """Create and start the VM. ``disks``: virtio0 and the following ones."""
        args = f"{self.arguments(PACE)} -qmp unix:/run/test-{self.vmid}.qmp,server=on,wait=off"
        drives = {f"virtio{number}": disk for number, disk in enumerate(disks)}
        self.create(self.nodes[0], args=args, **drives, **options)
        self.start(self.nodes[0])

    def qm(self, node, command, *arguments):
        return node.run(["qm", *command.split(), str(self.vmid), *arguments], timeout=TASK_SECONDS).stdout

    def monitor(self, node):
        """Connect to the second QMP socket, which the product does not compete for."""
        return closing(Monitor(Path(f"/proc/{node.init}/root/run/test-{self.vmid}.qmp")))

    def migrate(self, source, target, *options):
        """Migrate online, then verify the guest and that nothing stays on the source."""
        log = self.qm(source, "migrate", target.name, "--online", *options)
        self.verify(target)
        assert self.leftovers(source) == [], log
        return log

    @contextmanager
    def migrating(self, *options):
        """Start a migration from the first node to the second; yield the process and the source's monitor."""
        source, target = self.nodes
        argv = ["qm", "migrate", str(self.vmid), target.name, "--online", "--with-local-disks", *options]
        with self.monitor(source) as monitor, source.start_process(argv) as process:
            yield process, monitor

    def assert_rolled_back(self, config, log):
        """Check that a failed migration left the guest, its config and both nodes as they were."""
        source, target = self.nodes
        wait_for(
            lambda: "lock" not in self.config(source) and not self.leftovers(target),
            timeout=TASK_SECONDS,
            what="the rollback of the migration",
            seen=lambda: f"{self.config(source)}\n{self.leftovers(target)}\n{log}",
        )
        assert self.config(source) == config, log
        self.verify(source)

    def leftovers(self, node):
        """List the VM's processes, sockets, records and local disks on a node."""
        disks = node.run(["find", f"{DATA}/images/{self.vmid}", "-type", "f"], check=False).stdout
        return left_behind(node, self.vmid) + disks.split()

    def discard(self):
        """Remove the VM in whatever state a test left it."""
        script = (
            f"systemctl kill -s KILL {self.vmid}.scope; rm -f /etc/pve/local/qemu-server/{self.vmid}.conf;"
            f" rm -rf {DATA}/images/{self.vmid} /var/lib/vz/images/{self.vmid}"
        )
        for node in self.nodes:
            node.run(["sh", "-c", script], check=False)


def finish(process):
    """Wait for a command; return its exit status and output."""
    try:
        status = process.wait(TASK_SECONDS)
    except subprocess.TimeoutExpired:
        process.signal(9)
        raise AssertionError(f"The command did not finish:\n{process.stdout.read()}") from None
    return status, process.stdout.read()


def write_burst(monitor, key, mib):
    """Write and flush a pattern after the guest's own blocks, as if the guest had."""
    for command in (f"write -P 0x22 {USED_BYTES} {mib}M", "flush"):
        line = f'qemu-io drive-{key} "{command}"'
        assert monitor.ask("human-monitor-command", **{"command-line": line}) == ""


def assert_burst(vm, node, mib):
    """Check that the volume named by virtio0 holds what `write_burst` wrote."""
    path = vm.path(node, vm.volumes(node)[0])
    read = f"read -P 0x22 {USED_BYTES} {mib}M"
    node.run(["qemu-io", "-r", "-U", "-f", Path(path).suffix[1:], "-c", read, path])
