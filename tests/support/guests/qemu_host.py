"""A node in a temporary directory that runs a real QEMU."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from quorate.base.settings import Settings
from quorate.guests.qemu.run import control
from quorate.node.host import Host
from tests.support.private_mounts import mount, private_mounts

pytestmark = [
    pytest.mark.real,
    pytest.mark.skipif(
        not (shutil.which("qemu-system-x86_64") and shutil.which("qemu-img")),
        reason="QEMU is not installed (apt-get install qemu-system-x86 qemu-utils)",
    ),
]
VMID = 100
CONF = {"memory": "64", "kvm": "0", "vga": "none", "name": "web"}


@pytest.fixture
def host() -> Iterator[Host]:
    """This machine, without what it has running, and with an empty storage."""
    with private_mounts():
        for directory in (Path("/run"), Path("/var/lib"), Path("/etc/pve")):
            if directory.exists():
                mount("none", directory, "tmpfs")
        Path("/run/lock").mkdir()
        found = Host(settings=Settings(), node="n1")
        yield found
        control.end_process(found, VMID)
