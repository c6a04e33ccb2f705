"""Finds the packages that a VM's options need and this node lacks."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from pathlib import Path

from quorate.base.packages import install_advice, missing_programs
from quorate.guests.qemu.disks import tpm
from quorate.guests.qemu.disks.firmware import firmware_of, missing_file_error
from quorate.guests.qemu.passthrough.virtiofs import C_DAEMON, RUST_DAEMON


def missing_packages(conf: Mapping[str, str], node: str) -> Iterator[tuple[str, str]]:
    """Yield each option that lacks a package, with a message that names it."""
    if tpm.KEY in conf and (programs := missing_programs(("swtpm", "swtpm_setup"))):
        yield tpm.KEY, f"'{tpm.KEY}' needs {install_advice(programs, node)}"
    with suppress(ValueError):  # an invalid EFI disk is reported with the command line
        if (firmware := firmware_of(conf)) is not None and not Path(firmware.code).exists():
            yield "bios", missing_file_error(firmware.code, node)
    for key in conf:
        if key.startswith("virtiofs") and not any(Path(path).is_file() for path in (RUST_DAEMON, C_DAEMON)):
            yield key, f"'{key}' needs {install_advice(['virtiofsd'], node)}"
