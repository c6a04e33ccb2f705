"""CPU topology, model and flags (vm-hardware 3). Pure."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from quorate.guests.qemu.hardware.context import CommandLineError, Vm
from quorate.guests.qemu.hardware.items import Item, Option

_V2: Final = "+popcnt;+pni;+sse4.1;+sse4.2;+ssse3"
_V3: Final = f"+aes;{_V2};+avx;+avx2;+bmi1;+bmi2;+f16c;+fma;+abm;+movbe;+xsave"
CPU_MODELS: Final = {
    "x86-64-v2": ("qemu64", _V2),
    "x86-64-v2-AES": ("qemu64", f"+aes;{_V2}"),
    "x86-64-v3": ("qemu64", _V3),
    "x86-64-v4": ("qemu64", f"{_V3};+avx512f;+avx512bw;+avx512cd;+avx512dq;+avx512vl"),
}
"""Levels of the x86-64 ABI, which QEMU has no names for."""


def cpu(vm: Vm) -> Iterator[Item]:
    """Yield ``-smp`` and ``-cpu``."""
    yield Option("-smp", _topology(vm))
    model = _model(vm)
    yield Option("-cpu", vm.node.cpu or model)


def _topology(vm: Vm) -> str:
    sockets, cores = vm.count("sockets", 1), vm.count("cores", 1)
    started = vm.count("vcpus", sockets * cores)
    if started > sockets * cores:
        raise CommandLineError(f"'vcpus': the VM has {sockets * cores} processors, not {started}")
    if sockets * cores > vm.node.processors:
        raise CommandLineError(f"MAX {vm.node.processors} vcpus allowed per VM on this node")
    return f"{started},sockets={sockets},cores={cores},maxcpus={sockets * cores}"


def _model(vm: Vm) -> str:
    options = vm.options("cpu", "cputype")
    model = options.get("cputype") or ("kvm64" if vm.kvm else "qemu64")
    if model == "host" and not vm.kvm:
        model = "max"  # all that the emulation can do
    model, level = CPU_MODELS.get(model, (model, ""))
    flags = [flag for flag in f"{level};{options.get('flags', '')}".split(";") if flag]
    if vm.kvm:
        flags += ["enforce", "+kvm_pv_eoi", "+kvm_pv_unhalt"]
    return ",".join([model, *flags])
