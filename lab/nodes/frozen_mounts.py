"""Kills a node without leaving a container's file system frozen in the shared kernel.

A frozen file system outlives its last mount and keeps its image open, which no real power loss does.
"""

from __future__ import annotations

import fcntl
import os
import time
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

from lab.nodes.processes import cgroup_pids, kill_cgroup

FITHAW = 0xC0045878
LOOP_MAJOR = 7
PAUSES = (0.0, 0.2)
"""Seconds before each attempt: a freeze may have been in progress."""


def kill_node(cgroup: Path) -> None:
    """Kill all its processes at once, and then thaw its containers' images."""
    mounts = [*_open_mounts(cgroup / "lxc")]
    try:
        kill_cgroup(cgroup)
        for pause in PAUSES if mounts else ():
            time.sleep(pause)
            for fd in mounts:
                with suppress(OSError):  # it is not frozen
                    fcntl.ioctl(fd, FITHAW, 0)
    finally:
        for fd in mounts:
            os.close(fd)


def _open_mounts(cgroup: Path) -> Iterator[int]:
    devices = set()
    for pid in (pid for place, _, _ in os.walk(cgroup) for pid in cgroup_pids(Path(place))[:1]):
        with suppress(OSError):  # it has exited
            for line in Path(f"/proc/{pid}/mountinfo").read_text().splitlines():
                _, _, device, _, path, *_ = line.split()
                if device.startswith(f"{LOOP_MAJOR}:") and device not in devices:
                    devices.add(device)
                    yield os.open(f"/proc/{pid}/root{path}", os.O_RDONLY | os.O_DIRECTORY)
