"""Runs the checking guest (`lab.guests.checking_guest`) as a VM of a lab, and verifies it from outside."""

from __future__ import annotations

import base64
import gzip
import re
import shlex
from collections.abc import Callable, Sequence

from lab.guests.checking_guest import (
    USED_BYTES,
    Pace,
    Report,
    check_disks,
    check_reports,
    firmware,
    parse_reports,
    qemu_arguments,
)
from lab.node import Node
from lab.waiting import wait_for

ROM = "/usr/local/share/checking-guest.rom"
PROGRESS_SECONDS = 120.0
"""Two passes over the default working set take about a second on an idle machine."""
PYTHON = "/opt/quorate/.venv/bin/python"
_INSTALL = f"base64 -d | gunzip > {ROM}; [ -e /dev/kvm ] || mknod -m 600 /dev/kvm c 10 232"
_QMP = """
import json, socket, sys
with socket.socket(socket.AF_UNIX) as qmp:
    qmp.connect(sys.argv[1])
    lines = qmp.makefile()
    for command in ("qmp_capabilities", sys.argv[2]):
        qmp.sendall(json.dumps({"execute": command}).encode())
        reply = next(r for r in map(json.loads, lines) if "return" in r or "error" in r)
        if "error" in reply:
            sys.exit(reply["error"]["desc"])
"""
_READ_DISK = f"""set -e
copy=$(mktemp -p /var/tmp); trap 'rm $copy' EXIT
qemu-img convert -U -O raw "$@" $copy
head -c {USED_BYTES} $copy | gzip -1 | base64
"""


def install(node: Node) -> None:
    """Give a node the ROM, and /dev/kvm until it is powered off."""
    node.run(["sh", "-ec", _INSTALL], input=base64.b64encode(gzip.compress(firmware())).decode())


class CheckingVM:
    """One VM that may run on any of ``nodes``. It uses the disks virtio0 to virtio2 and ignores others."""

    def __init__(self, nodes: Sequence[Node], vmid: int, *, kvm: bool = True) -> None:
        self.nodes, self.vmid, self.kvm = nodes, vmid, kvm
        self.log = f"/var/log/checking-guest-{vmid}.log"
        self._paths: dict[str, str] = {}

    def arguments(self, pace: Pace | None = None) -> str:
        """Return the VM's ``args`` option. A clone needs its own, since it names the log."""
        return shlex.join(qemu_arguments(ROM, self.log, pace or Pace(), kvm=self.kvm))

    def create(self, node: Node, *, pace: Pace | None = None, **options: object) -> None:
        """Create the VM without starting it. ``options``: those of ``qm create``, such as ``virtio0``."""
        for each in self.nodes:
            install(each)
        self.forget_reports()
        cpu = {"cpu": "host"} if self.kvm else {"kvm": 0}
        config = {"memory": 32, **cpu, "vga": "none", "args": self.arguments(pace), **options}
        node.run(["qm", "create", str(self.vmid), *(f"--{key}={value}" for key, value in config.items())])

    def start(self, node: Node) -> None:
        """Boot the VM and wait until it works. It continues from the last step on its disks."""
        self.forget_reports()
        node.run(["qm", "start", str(self.vmid)])
        self.wait_for_progress(node)

    def reports(self, node: Node | None = None) -> list[Report]:
        """Return the reports from one node, or from all that are powered on, ordered by step."""
        nodes = [node] if node else [each for each in self.nodes if each.is_on]
        return sorted(report for each in nodes for report in parse_reports(each.read_file(self.log)))

    def acknowledged(self) -> int:
        """Return the last step whose write was flushed, or 0."""
        return max((report.step for report in self.reports()), default=0)

    def forget_reports(self) -> None:
        """Empty the logs, before the guest repeats steps on purpose (rollback, restart)."""
        for node in self.nodes:
            if node.is_on:
                node.run(["truncate", "-s", "0", self.log])

    def wait_for_progress(self, node: Node) -> None:
        """Wait until the guest has made a full pass over its RAM on ``node``. Raises CorruptionError."""

        def last_report() -> list[Report]:
            return parse_reports(node.run(["tail", "-n2", self.log]).stdout)[-1:]

        def wait_until(reached: Callable[[Report], bool]) -> Report:
            return wait_for(
                lambda: [report for report in last_report() if reached(report)],
                timeout=PROGRESS_SECONDS * node.slowness,
                what=f"VM {self.vmid} to make progress on {node.name}",
                seen=last_report,
            )[0]

        stale = last_report()  # possibly from an earlier stay on this node
        first = wait_until(lambda report: report not in stale)
        wait_until(lambda report: report.passes >= first.passes + 2)
        check_reports(self.reports())

    def verify(self, node: Node) -> int:
        """Check that the guest runs on ``node`` with intact RAM, and that its config's volumes hold every
        flushed write. Pauses the guest while it reads them. Return the step. Raises CorruptionError."""
        self.wait_for_progress(node)
        self._qmp(node, "stop")
        try:
            reports = self.reports()
            check_reports(reports)
            disks = self.read_disks(node)
        finally:
            self._qmp(node, "cont")
        return check_disks(disks, acknowledged=reports[-1].step) if disks else reports[-1].step

    def config(self, node: Node) -> dict[str, str]:
        """Return the current section of the VM's config on ``node``."""
        text = node.read_file(f"/etc/pve/local/qemu-server/{self.vmid}.conf").partition("\n[")[0]
        return dict(re.findall(r"^(\w+): (.*)$", text, re.MULTILINE))

    def volumes(self, node: Node) -> list[str]:
        """Return the volume IDs of the guest's disks, in the guest's order."""
        config = self.config(node)
        return [config[key].partition(",")[0] for key in sorted(config) if re.fullmatch("virtio[0-2]", key)]

    def path(self, node: Node, volume: str) -> str:
        """Return a volume's path, which is the same on all nodes."""
        if volume not in self._paths:
            self._paths[volume] = node.run(["pvesm", "path", volume]).stdout.strip()
        return self._paths[volume]

    def read_disks(self, node: Node, *, snapshot: str | None = None) -> list[bytes]:
        """Read the guest's part of each disk, or of its internal snapshot, for `check_disks`."""
        options = ["-l", f"snapshot.name={snapshot}"] if snapshot else []
        encoded = [
            node.run(["sh", "-c", _READ_DISK, "sh", *options, self.path(node, volume)]).stdout
            for volume in self.volumes(node)
        ]
        return [gzip.decompress(base64.b64decode(text)) for text in encoded]

    def _qmp(self, node: Node, command: str) -> None:
        node.run(["python3", "-S", "-c", _QMP, f"/run/qemu-server/{self.vmid}.qmp", command])
