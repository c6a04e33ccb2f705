"""CPU topology, model and flags. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Mapping
from typing import Final

from quorate.config import cpu_models as custom_models
from quorate.config.guest import is_true
from quorate.guests.qemu.hardware.context import CommandLineError, Vm
from quorate.guests.qemu.hardware.cpu_models import (
    CUSTOM_PREFIX,
    LEVELS,
    NESTED_VIRT,
    NO_VENDOR,
    Model,
    find_model,
    flag_name,
)
from quorate.guests.qemu.hardware.display import has_primary_gpu
from quorate.guests.qemu.hardware.items import Device, Item, Option
from quorate.guests.qemu.hardware.values import hotplugs, number_in

CPU_MODELS: Final = {name: (model.name, model.flags) for name, model in LEVELS.items()}
CUSTOM_MODELS_FILE: Final = f"/etc/pve/{custom_models.PATH}"
_NUMBERS: Final = {"level": (0, (1 << 32) - 1), "phys-bits": (8, 64), "guest-phys-bits": (32, 64)}
_SETTINGS: Final = ("hidden", "hv-vendor-id", *_NUMBERS)
"""Sub-keys for which the VM's value replaces that of its custom model."""
_FLAG: Final = re.compile(r"[+-][a-zA-Z0-9][a-zA-Z0-9._-]*")
_HYPER_V_6: Final = ("hv_spinlocks=0x1fff", "hv_vapic", "hv_time", "hv_reset", "hv_vpindex", "hv_runtime")
_HYPER_V_7: Final = ("hv_relaxed", "hv_synic", "hv_stimer", "hv_ipi")
_GUEST_PHYS_BITS_SINCE: Final = (9, 1)


def cpu(vm: Vm) -> Iterator[Item]:
    """Yield ``-smp``, ``-cpu`` and the vCPUs that can be unplugged."""
    sockets, cores = vm.count("sockets", 1), vm.count("cores", 1)
    total = sockets * cores
    started = vm.count("vcpus", total)
    if started > total:
        raise CommandLineError(f"'vcpus': the VM has {total} processors, not {started}")
    if total > vm.node.processors:
        raise CommandLineError(
            f"MAX {vm.node.processors} vcpus allowed per VM on this node: lower 'sockets' or 'cores'"
        )
    fixed = 1 if hotplugs(vm.conf, "cpu") else started
    argument = cpu_argument(vm)
    yield Option("-smp", f"{fixed},sockets={sockets},cores={cores},maxcpus={total}")
    yield Option("-cpu", argument)
    for index in range(fixed, started):
        place = {"socket-id": index // cores, "core-id": index % cores, "thread-id": 0}
        yield Device(f"{argument.partition(',')[0]}-x86_64-cpu", {"id": f"cpu{index + 1}", **place})


def cpu_argument(vm: Vm) -> str:
    """Return the value of ``-cpu``: that of a migration's source or a saved state, else from the config."""
    options = vm.options("cpu", "cputype")
    own = {key: options[key] for key in ("cputype", "flags", *_SETTINGS) if key in options}
    if vm.node.cpu:
        return vm.node.cpu  # the custom model may have been changed or removed since
    try:
        return _argument(vm, own)
    except ValueError as err:
        raise CommandLineError(f"'cpu': {err}") from err


def check_cpu(options: Mapping[str, str]) -> None:
    """Raise ValueError if no node could run a VM with these sub-keys of ``cpu``."""
    if "reported-model" in options:
        raise ValueError(f"'reported-model' belongs in the definition of a model in {CUSTOM_MODELS_FILE}")
    name = options.get("cputype", "")
    if name and not name.startswith(CUSTOM_PREFIX):
        _built_in(name)
    _check_settings(options)


def custom_model(
    models: Mapping[str, custom_models.CustomModel], name: str
) -> tuple[Model, Mapping[str, str]]:
    """Return the base model and the values of a custom model. Raises ValueError."""
    if name not in models:
        known = f"it defines {', '.join(sorted(models))}" if models else "it defines none"
        raise ValueError(f"custom CPU model '{name}' is not in {CUSTOM_MODELS_FILE} ({known})")
    values = models[name].values
    try:
        if models[name].problems:
            raise ValueError("; ".join(models[name].problems))
        _check_settings(values)
        return _built_in(values.get("reported-model", "kvm64")), values
    except ValueError as err:
        raise ValueError(f"custom CPU model '{name}' in {CUSTOM_MODELS_FILE}: {err}") from err


def flags_of(options: Mapping[str, str]) -> list[str]:
    """Return the entries of ``flags``, each with its sign."""
    return [flag for flag in map(str.strip, options.get("flags", "").split(";")) if flag]


def _argument(vm: Vm, own: Mapping[str, str]) -> str:
    _check_settings(own)
    name = own.get("cputype") or ("kvm64" if vm.kvm else "qemu64")
    inherited: Mapping[str, str] = {}
    if name.startswith(CUSTOM_PREFIX):
        model, inherited = custom_model(vm.node.custom_cpu_models(), name.removeprefix(CUSTOM_PREFIX))
        for key in sorted(inherited.keys() - {*custom_models.KEYS}):
            vm.ignore("cpu", key, f"unknown key of '{name}'")
    else:
        model = _built_in(name)
    if model.since > vm.node.qemu:
        raise ValueError(
            f"model '{model.name}' needs QEMU {model.since[0]}.{model.since[1]}, which is newer than that of"
            f" node '{vm.node.name}': upgrade QEMU, or choose another model"
        )
    settings = {**inherited, **own}
    chosen = [*flags_of({"flags": model.flags}), *flags_of(inherited), *flags_of(own)]
    flags = [*_implied_flags(vm, model), *_hyper_v(vm, settings), *_for_qemu(vm, chosen)]
    # QEMU lets '-flag' win wherever it stands, so only the last mention of each is passed on.
    last = {flag_name(flag): flag for flag in flags}
    base = "max" if model.name == "host" and not vm.kvm else model.name
    return ",".join([base, *last.values(), *_properties(vm, model, settings)])


def _built_in(name: str) -> Model:
    if (model := find_model(name)) is None:
        raise ValueError(
            f"unknown CPU model '{name}': use for example x86-64-v2-AES, host or custom-NAME;"
            " 'pvesh get /nodes/localhost/capabilities/qemu/cpu' lists all"
        )
    return model


def _check_settings(options: Mapping[str, str]) -> None:
    for flag in flags_of(options):
        if not _FLAG.fullmatch(flag):
            raise ValueError(f"invalid flag '{flag}': write +NAME or -NAME, separated by semicolons")
    if not re.fullmatch(r"[a-zA-Z0-9]{1,12}", options.get("hv-vendor-id", "unset")):
        raise ValueError("hv-vendor-id must be 1 to 12 letters or digits")
    for key, (lowest, highest) in _NUMBERS.items():
        if key in options and (key, options[key]) != ("phys-bits", "host"):
            number_in(key, options[key], lowest, highest)


def _implied_flags(vm: Vm, model: Model) -> Iterator[str]:
    if model.name == "kvm64":
        yield "+lahf_lm"  # Windows 8.1 and later need it
    if model.name in ("kvm64", "kvm32"):
        yield "+sep"
    if vm.ostype == "solaris":
        yield "-x2apic"
    if model.name.startswith("Opteron"):
        yield "-rdtscp"
    if vm.kvm:
        yield from ("+kvm_pv_eoi", "+kvm_pv_unhalt")


def _hyper_v(vm: Vm, settings: Mapping[str, str]) -> Iterator[str]:
    if not vm.kvm or vm.windows < (8 if vm.ovmf else 6):
        if "hv-vendor-id" in settings:
            vm.ignore("cpu", "hv-vendor-id", "only for Windows guests on KVM")
        return
    yield from _HYPER_V_6
    if vm.windows >= 7:
        yield from _HYPER_V_7
    if vendor := settings.get("hv-vendor-id", "proxmox" if has_primary_gpu(vm) else ""):
        yield f"hv_vendor_id={vendor}"


def _for_qemu(vm: Vm, flags: list[str]) -> Iterator[str]:
    for flag in flags:
        sign, name = flag[0], flag_name(flag)
        if name != NESTED_VIRT:
            yield sign + name if name.startswith("hv-") else flag  # QEMU knows no '+hv_NAME'
        elif extensions := sorted(vm.node.cpu_flags() & {"svm", "vmx"}):
            yield sign + extensions[0]
        elif sign == "+":
            vm.ignore("cpu", NESTED_VIRT, f"the CPU of node '{vm.node.name}' has neither vmx nor svm")


def _properties(vm: Vm, model: Model, settings: Mapping[str, str]) -> Iterator[str]:
    if vm.kvm and model.name != "host":
        yield "enforce"
    if is_true(settings["hidden"]) if "hidden" in settings else has_primary_gpu(vm):
        yield "kvm=off"
    if model.vendor != NO_VENDOR:
        yield f"vendor={model.vendor}"
    for key in _NUMBERS:
        if key not in settings:
            continue
        if settings[key] == "host":
            yield "host-phys-bits=true"
        elif key == "guest-phys-bits" and vm.node.qemu < _GUEST_PHYS_BITS_SINCE:
            vm.ignore("cpu", key, "needs QEMU 9.1")
        else:
            yield f"{key}={int(settings[key])}"
