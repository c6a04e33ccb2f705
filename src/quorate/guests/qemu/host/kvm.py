"""Whether KVM works on this node.

A hypervisor may offer ``/dev/kvm`` to its guests and yet run nothing but firmware in it: all kernels hang.
Such a KVM does not even support what every CPU has had since 2004, so that is what is checked.
"""

from __future__ import annotations

import fcntl
import os
import struct
from pathlib import Path
from typing import Final

API_VERSION: Final = 12
"""The only one that there ever was."""
_GET_API_VERSION: Final = 0xAE00
_GET_SUPPORTED_CPUID: Final = 0xC008AE05
_HEAD: Final = struct.Struct("=II")
_ENTRY: Final = struct.Struct("=7I12x")
"""Function, index, flags, EAX, EBX, ECX, EDX."""
MAX_ENTRIES: Final = 256
FEATURES: Final = 1
"""The function that tells them."""
SSE3: Final = 1 << 0
"""In ECX; part of QEMU's smallest model for KVM."""


def kvm_works(device: Path) -> bool:
    """``device``: /dev/kvm, wherever the node has it."""
    try:
        fd = os.open(device, os.O_RDWR | os.O_CLOEXEC)
    except OSError:
        return False
    try:
        if fcntl.ioctl(fd, _GET_API_VERSION, 0) != API_VERSION:
            return False
        told = bytearray(_HEAD.size + MAX_ENTRIES * _ENTRY.size)
        _HEAD.pack_into(told, 0, MAX_ENTRIES, 0)
        fcntl.ioctl(fd, _GET_SUPPORTED_CPUID, told, True)
    except OSError:
        return False
    finally:
        os.close(fd)
    return runs_kernels(bytes(told))


def runs_kernels(cpuid: bytes) -> bool:
    """``cpuid``: the kernel's ``struct kvm_cpuid2``."""
    count, _ = _HEAD.unpack_from(cpuid)
    entries = [_ENTRY.unpack_from(cpuid, _HEAD.size + number * _ENTRY.size) for number in range(count)]
    return any(function == FEATURES and ecx & SSE3 for function, _, _, _, _, ecx, _ in entries)
