"""Which layout a VM gets at a start, and how a process and its saved state record theirs. Pure.

The config decides for a cold start. A guest that is resumed keeps its layout whatever the config says: the
machine type of its state ends in ``+pveN``, as on the original, unless it has the first release's layout.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quorate.guests.qemu.hardware import legacy
from quorate.guests.qemu.hardware.context import CommandLineError, Layout, NodeFacts, Vm
from quorate.guests.qemu.hardware.items import Chardev
from quorate.guests.qemu.hardware.machine_type import created_by_release

KEY: Final = "layout"


def wants_legacy(conf: Mapping[str, str]) -> bool:
    """Return whether the config asks for the first release's PCI addresses. Raises CommandLineError."""
    value = conf.get(KEY)
    if value not in (None, Layout.LEGACY.value, Layout.STANDARD.value):
        raise CommandLineError(f"'{KEY}': unknown layout '{value}', use legacy or standard")
    return created_by_release(conf) if value is None else value == Layout.LEGACY.value


def choose_layout(conf: Mapping[str, str], node: NodeFacts) -> Layout:
    """Return the layout of the guest that is resumed, else that for a cold start."""
    resumed = node.machine if node.resumes else None
    if resumed and is_legacy_machine(resumed):
        return Layout.LEGACY
    if not wants_legacy(conf):
        return Layout.STANDARD
    return Layout.LEGACY if not resumed and legacy.suffices(conf, node) else Layout.LEGACY_BUSES


def is_legacy_machine(machine: str) -> bool:
    """Return whether the machine type of a process or saved state stands for the first release's layout."""
    return "+pve" not in machine


def marker(vm: Vm) -> Chardev:
    """Return an unconnected backend, invisible to the guest, whose ID has the suffixes that QEMU lacks.

    `machine_type.machine_suffix` reads it.
    """
    return Chardev("null", {"id": f"machine-pve{vm.version.revision}{'.pxe' if vm.machine.pxe else ''}"})
