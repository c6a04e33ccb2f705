"""The part `repository`: adding, listing and backing up to a large repository, by SFTP over a 40 ms link."""

from __future__ import annotations

import time
from pathlib import Path

from bench import lines
from bench.measure import Figures, Report
from lab import Lab, Node
from lab.cluster import wait_mounted
from lab.errors import LabError

ROUND_TRIP_MS = 40
REPOSITORIES = {"small": (1, 27), "large": (100, 27), "unmerged": (100, 1)}
"""Guests with 30 backups, and how many of those share a record: 27 is the average under daily maintenance."""
_PREPARE = """
mkdir -p /etc/pve/nodes/n1/qemu-server; pvesm add dir bench --path /srv/bench --content images
qm create 100 --kvm 0 --memory 32 --vga none --freeze 1 --virtio0 bench:0.03125,format=raw --start 1
ssh-keygen -q -t ed25519 -N '' -f key
"""
_ADD = (
    "pvesm add restic {0} --repository sftp:vault@n2:{0} --ssh-key key --existing 1"
    " --password bench --password-saved 1"
)


def repository(figures: Figures, rounds: int, report: Report) -> None:
    with Lab(nodes=2, daemons=False, packages=("restic", "rclone")) as lab:
        node, server = lab.nodes
        _prepare(node, server)
        lab.delay(server.name, ROUND_TRIP_MS / 2)

        def measure(line: lines.Line, script: str) -> str:
            started = time.monotonic()
            output = _run(node, script)
            figures.add_value(line, seconds := time.monotonic() - started)
            report(f"{line.name}: {seconds:.1f} s")
            return output

        for name in REPOSITORIES:
            report(measure(lines.REPOSITORY[name][0], _ADD.format(name)).strip())
            _run(node, f"vzdump 100 --storage {name}")
        for number in range(1, rounds + 1):
            for name, (guests, _) in REPOSITORIES.items():
                _, listing, backup = lines.REPOSITORY[name]
                if (
                    count := measure(listing, f"pvesm list {name}").count(":backup/")
                ) != guests * 30 + number:
                    raise LabError(f"The repository '{name}' lists {count} backups.")
                measure(backup, f"vzdump 100 --storage {name}")


def _prepare(node: Node, server: Node) -> None:
    node.systemctl("unmask", "pve-cluster")
    node.systemctl("start", "pve-cluster")
    wait_mounted(node)
    _run(node, _PREPARE)
    _run(server, "useradd -m -p '*' vault; mkdir /home/vault/.ssh")
    server.write_file("/home/vault/.ssh/authorized_keys", node.read_file("/root/key.pub"))
    filler = Path(__file__).with_name("repository_filler.py").read_text()
    for name, counts in REPOSITORIES.items():
        server.python(filler, f"/home/vault/{name}", *map(str, counts), timeout=600)
    _run(server, "chown -R vault /home/vault")


def _run(node: Node, script: str) -> str:
    return node.run(["bash", "-ec", f"exec 2>&1; {script}"], timeout=1800).stdout
