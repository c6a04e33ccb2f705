"""A KVM that runs firmware alone is told from one that runs guests."""

from __future__ import annotations

import struct
from pathlib import Path

import pytest

from quorate.guests.qemu.host.kvm import kvm_works, runs_kernels


def cpuid(*entries: tuple[int, int]) -> bytes:
    """``struct kvm_cpuid2`` with functions and their ECX, in a buffer with room behind."""
    told = struct.pack("=II", len(entries), 0)
    for function, ecx in entries:
        told += struct.pack("=10I", function, 0, 0, 0, 0, ecx, 0, 0, 0, 0)
    return told + bytes(400)


@pytest.mark.parametrize(
    ("entries", "works"),
    [
        ([(0, 0x6C65746E), (1, 0x81202000)], False),  # as found on a machine where every kernel hangs
        ([(0, 0x6C65746E), (1, 0x81202001)], True),
        ([(0, 0x6C65746F)], False),
        ([], False),
    ],
)
def test_the_features_tell_it(entries: list[tuple[int, int]], works: bool) -> None:
    assert runs_kernels(cpuid(*entries)) is works


def test_no_device_and_what_is_none(tmp_path: Path) -> None:
    (tmp_path / "kvm").touch()
    assert not kvm_works(tmp_path / "kvm")
    assert not kvm_works(tmp_path / "missing")
