"""The options of ``./dev lifetime``. The test itself is in tests/lifetime."""

from __future__ import annotations

import argparse
from collections.abc import Callable
from pathlib import Path

from lab.nodes.backends import BACKENDS
from lab.nodes.hardware import SHARED_KERNEL
from lab.roots.layer import ROOT
from lab.roots.releases import RELEASES


def add_options(parser: argparse.ArgumentParser, read_steps: Callable[[str], object] = str) -> None:
    add = parser.add_argument
    add("--minutes", type=float, default=30, help="of random steps (30)")
    add("--seed", type=int, help="(a new one)")
    add("--kernel", choices=BACKENDS, default=SHARED_KERNEL, help="uml adds LVM-thin; qemu has ZFS")
    add("--ceph", action="store_true", help="put guests on a Ceph that runs on the nodes")
    add("--pbs", action="store_true", help="back up to a Proxmox Backup Server instead of restic")
    add("--sites", action="store_true", help="also send the guests to a second site, and move them there")
    add("--release", choices=RELEASES, help="of the nodes")
    add("--replay", type=read_steps, metavar="FILE", help="play these steps instead")
    add("--source", type=Path, default=ROOT, metavar="DIR", help="test another clone's source")
