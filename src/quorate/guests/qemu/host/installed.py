"""The version of the QEMU that is installed on this node."""

from __future__ import annotations

import re
from typing import Final

from quorate.base.process.commands import CommandError
from quorate.guests.core.errors import GuestError
from quorate.guests.qemu.hardware.machine_type import QemuVersion
from quorate.guests.qemu.run.paths import PROGRAM as PROGRAM
from quorate.node.host import Host

OLDEST: Final = (7, 2, 0)
"""That of Debian 12."""
TIMEOUT: Final = 30.0


def qemu_version(host: Host) -> QemuVersion:
    """Return major, minor and micro. Raises GuestError.

    A node without QEMU can still create and configure VMs; it counts as having the oldest supported one.
    """
    if not host.settings.at(PROGRAM).exists():
        return OLDEST
    try:
        output = host.run([PROGRAM, "--version"], timeout=TIMEOUT).stdout
    except CommandError as err:
        raise GuestError(
            f"QEMU does not run on node '{host.node}' (reinstall qemu-system-x86): {err}"
        ) from err
    match = re.search(r"version (\d+)\.(\d+)\.(\d+)", output)
    if match is None:
        raise GuestError(f"'{PROGRAM} --version' reports no version on node '{host.node}': {output[:80]!r}")
    return tuple(map(int, match.groups()))
