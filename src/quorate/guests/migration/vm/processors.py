"""Checks that the target's CPU has every feature that the guest relies on.

A guest sees the CPU that it was started with, and would crash when resumed on one that lacks a feature. So
missing features are reported before anything is copied.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from typing import Final

from quorate.guests.core.config.sizing import default_value
from quorate.guests.core.errors import GuestError
from quorate.guests.migration.protocol import MigrationError
from quorate.guests.qemu.hardware.cpu_models import flag_name
from quorate.guests.qemu.host import capabilities
from quorate.node.host import Host
from quorate.node.machine import parse_cpuinfo

LEVELS: Final[Mapping[str, frozenset[str]]] = {
    "x86-64-v4": frozenset(["avx512f", "avx512bw", "avx512cd", "avx512dq", "avx512vl"]),
    "x86-64-v3": frozenset(["avx", "avx2", "bmi1", "bmi2", "f16c", "fma", "abm", "movbe", "xsave"]),
    "x86-64-v2-AES": frozenset(["aes"]),
    "x86-64-v2": frozenset(["cx16", "lahf_lm", "popcnt", "pni", "sse4_1", "sse4_2", "ssse3"]),
}
"""Vendor-neutral models, best first; each also needs the flags of those after it."""
OTHERWISE: Final = "kvm64"
QEMU: Final = "/usr/bin/qemu-system-x86_64"


def model_of(conf: Mapping[str, str]) -> str:
    """Return the guest's configured CPU model."""
    return default_value(conf.get("cpu", ""), "cputype") or OTHERWISE


def running_model(conf: Mapping[str, str], argument: str) -> str:
    """Return the model to check for a guest that runs with ``-cpu ARGUMENT``.

    That is QEMU's, since a custom model may have changed since the start, or else the x86-64 level.
    """
    model = argument.partition(",")[0]
    return model_of(conf) if model == "qemu64" and model_of(conf) in LEVELS else model


def with_flags(
    lacking: Collection[str], argument: str, source: Collection[str], target: Collection[str]
) -> list[str]:
    """Correct what the target lacks of the bare model by the flags that ``-cpu ARGUMENT`` adds and removes.

    A flag that /proc/cpuinfo does not list is left to the target's QEMU, which runs with ``enforce``.
    """
    flags = argument.split(",")[1:]
    added, removed = ({_comparable(flag) for flag in flags if flag.startswith(sign)} for sign in "+-")
    only_here = [flag for flag in {*source} - {*target} if _comparable(flag) in added]
    by_name = {_comparable(flag): flag for flag in (*only_here, *lacking)}
    return sorted(flag for name, flag in by_name.items() if name not in removed)


def own_flags(host: Host) -> frozenset[str]:
    """Return this node's CPU flags."""
    return frozenset(parse_cpuinfo(host.settings.at("/proc/cpuinfo").read_text()).flags.split())


def common_model(*nodes: Collection[str]) -> str:
    """Return the best model that all CPUs with these flags support."""
    needed: set[str] = set()
    best = OTHERWISE
    for model, flags in reversed(list(LEVELS.items())):
        needed |= flags
        if any(needed - {*node} for node in nodes):
            break
        best = model
    return best


def missing(host: Host, model: str, source: Collection[str]) -> list[str]:
    """List the CPU features that this node lacks for a KVM guest. ``source``: the source's CPU flags."""
    if model == "host":
        return sorted({*source} - own_flags(host))
    if model in LEVELS:
        at = list(LEVELS).index(model)
        needed = frozenset().union(*list(LEVELS.values())[at:])
        return sorted(needed - own_flags(host))
    return _unavailable(host, model)


def refusal(model: str, node: str, lacking: Collection[str], nodes: Mapping[str, Collection[str]]) -> str:
    """Explain the refusal, and suggest a model that works. ``nodes``: the flags of all that responded."""
    return (
        f"the processors of node '{node}' lack {', '.join(lacking)}, which the guest uses as '{model}':"
        f" give it 'cpu: {common_model(*nodes.values())}', which the processors of {', '.join(sorted(nodes))}"
        " have, and restart it"
    )


def _unavailable(host: Host, model: str) -> list[str]:
    """Query this node's QEMU for the unavailable features of one of its models."""
    try:
        definitions = capabilities.query(host, "query-cpu-definitions", accel="kvm")
    except GuestError as err:
        raise MigrationError(f"node '{host.node}' cannot run guests with KVM: {err}") from err
    for definition in definitions:
        if definition.get("name") == model:
            return sorted(definition.get("unavailable-features", []))
    raise MigrationError(f"node '{host.node}' does not know the processor model '{model}'")


def _comparable(flag: str) -> str:
    """Linux writes ``avx512_vnni`` and ``sse4_1`` where QEMU has ``avx512vnni`` and ``sse4.1``."""
    return flag_name(flag).replace("-", "")
