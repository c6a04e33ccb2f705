"""Whether the target's processors can do all that the guest has come to rely on.

A guest sees the processor that it was started with. On one that lacks something, it would crash in the moment
in which it goes on: so what is missing is named before anything is copied.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from typing import Any, Final

from quorate.base.commands import CommandError
from quorate.guests.config import default_value
from quorate.guests.migration.protocol import MigrationError
from quorate.node.host import Host
from quorate.node.machine import parse_cpuinfo

LEVELS: Final[Mapping[str, frozenset[str]]] = {
    "x86-64-v4": frozenset(["avx512f", "avx512bw", "avx512cd", "avx512dq", "avx512vl"]),
    "x86-64-v3": frozenset(["avx", "avx2", "bmi1", "bmi2", "f16c", "fma", "abm", "movbe", "xsave"]),
    "x86-64-v2-AES": frozenset(["aes"]),
    "x86-64-v2": frozenset(["cx16", "lahf_lm", "popcnt", "pni", "sse4_1", "sse4_2", "ssse3"]),
}
"""Models that do not depend on a manufacturer, the best first; each needs what follows as well."""
OTHERWISE: Final = "kvm64"
QEMU: Final = "/usr/bin/qemu-system-x86_64"
_QUESTIONS: Final = ("qmp_capabilities", "query-cpu-definitions", "quit")


def model_of(conf: Mapping[str, str]) -> str:
    """The guest's processor, as its configuration says."""
    return default_value(conf.get("cpu", ""), "cputype") or OTHERWISE


def own_flags(host: Host) -> frozenset[str]:
    """What this node's processor can do."""
    return frozenset(parse_cpuinfo(host.settings.at("/proc/cpuinfo").read_text()).flags.split())


def common_model(*nodes: Collection[str]) -> str:
    """The best model that the processors with these flags all have."""
    needed: set[str] = set()
    best = OTHERWISE
    for model, flags in reversed(list(LEVELS.items())):
        needed |= flags
        if any(needed - {*node} for node in nodes):
            break
        best = model
    return best


def missing(host: Host, model: str, source: Collection[str]) -> list[str]:
    """What this node lacks for a guest with KVM. ``source``: what the processor can do on which it runs."""
    if model == "host":
        return sorted({*source} - own_flags(host))
    if model in LEVELS:
        at = list(LEVELS).index(model)
        needed = frozenset().union(*list(LEVELS.values())[at:])
        return sorted(needed - own_flags(host))
    return _unavailable(host, model)


def refusal(model: str, node: str, lacking: Collection[str], nodes: Mapping[str, Collection[str]]) -> str:
    """Why the guest cannot go there, and with what it could. ``nodes``: the flags of all that answered."""
    return (
        f"the processors of node '{node}' lack {', '.join(lacking)}, which the guest uses as '{model}':"
        f" give it 'cpu: {common_model(*nodes.values())}', which the processors of {', '.join(sorted(nodes))}"
        " have, and restart it"
    )


def _unavailable(host: Host, model: str) -> list[str]:
    """As this node's QEMU says for its own models."""
    questions = "".join(f'{{"execute": "{word}"}}\n' for word in _QUESTIONS)
    words = [QEMU, "-machine", "none,accel=kvm", "-nodefaults", "-display", "none", "-qmp", "stdio"]
    script = ["sh", "-c", 'printf %s "$0" | exec "$@"', questions, *words]
    try:
        said = host.run(script).stdout
    except CommandError as err:
        raise MigrationError(f"node '{host.node}' cannot run guests with KVM: {err}") from err
    for line in said.splitlines():
        answer: Any = json.loads(line).get("return")
        if isinstance(answer, list):
            for each in answer:
                if each.get("name") == model:
                    return sorted(each.get("unavailable-features", []))
    raise MigrationError(f"node '{host.node}' does not know the processor model '{model}'")
