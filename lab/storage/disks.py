"""What is on the disks of nodes, kept and put into other labs: a cluster formed once starts there again."""

from __future__ import annotations

import subprocess
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lab.errors import LabError
from lab.laboratory import Lab
from lab.nodes.hardware import SHARED_KERNEL

LEFT_OUT = (
    *("etc/hostname", "etc/hosts", "etc/machine-id", "etc/network"),  # every lab makes its own
    *("var/log/journal", "var/lib/rrdcached/db/*"),  # begin with the lab
)
ORIGIN = "trusted.overlay.origin"
"""Points to a file of the layer below, which another lab does not have."""


def keep_disks(lab: Lab, directory: Path) -> None:
    """Shut all nodes down, and write what is on their disks to files in ``directory``."""
    if lab.hardware.kernel != SHARED_KERNEL:
        raise LabError("The disks of nodes with their own kernel cannot be kept.")
    nodes = lab.nodes
    with ThreadPoolExecutor(max_workers=len(nodes)) as pool:
        list(pool.map(lambda node: node.power_off(), nodes))
    directory.mkdir(parents=True)
    for node in nodes:
        excluded = [f"--exclude=./{path}" for path in LEFT_OUT]
        _tar(lab, node.name, "-c", directory, ["--anchored", *excluded, "."])


def put_disks(lab: Lab, directory: Path) -> None:
    """Give nodes that were never on what ``keep_disks`` wrote; those of which it knows nothing stay new."""
    for name in lab.record.node_names():
        if _file(directory, name).exists():
            _tar(lab, name, "-xp", directory, [])


def _file(directory: Path, node: str) -> Path:
    return directory / f"{node}.tar"


def _tar(lab: Lab, node: str, action: str, directory: Path, arguments: Sequence[str]) -> None:
    argv = ["tar", action, "--xattrs", "--xattrs-include=*", f"--xattrs-exclude={ORIGIN}", "--numeric-owner"]
    argv += ["-f", str(_file(directory, node)), "-C", str(lab.record.node_dir(node) / "upper"), *arguments]
    done = subprocess.run(argv, capture_output=True, text=True, check=False)
    if done.returncode:
        raise LabError(f"The disk of {node} could not be copied: {done.stderr.strip()}")
