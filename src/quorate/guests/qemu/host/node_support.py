"""What each node's QEMU can run. The nodes publish it, so that HA and migrations need not ask them."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from contextlib import suppress
from functools import lru_cache
from typing import Final

from quorate.base.errors import raising
from quorate.base.settings import Settings
from quorate.guests.qemu.hardware.machine_type import parse_machine
from quorate.guests.qemu.run.paths import PROGRAM
from quorate.schema.properties import properties

KEY: Final = "kv/quorate-qemu"


def own_value(settings: Settings, node: str) -> bytes:
    """Return what this node publishes; nothing without QEMU. Raises ValueError if QEMU fails."""
    try:
        return _query(settings, node, settings.at(PROGRAM).stat().st_ctime_ns)
    except FileNotFoundError:
        return b""


def unsupported(conf: Mapping[str, str], published: Mapping[str, bytes]) -> dict[str, str]:
    """Return the reason for each node that is known to be unable to start the VM."""
    nodes = {node: parsed for node, value in published.items() if (parsed := _parse(value))}
    model = properties(conf.get("cpu", ""), "cputype").get("cputype")
    # Custom models and aliases are in no node's list
    is_built_in = any(model in models for _, models in nodes.values())
    lacking = {
        node: f"CPU model '{model}'"
        for node, (_, models) in nodes.items()
        if is_built_in and model not in models
    }
    with suppress(ValueError):  # no node can start it, and the start says why
        machine = parse_machine(conf.get("runningmachine") or conf.get("machine", ""))
        older = (node for node, (version, _) in nodes.items() if machine.pinned and machine.pinned > version)
        lacking |= dict.fromkeys(older, f"machine type '{machine.name}'")
    return {node: "its QEMU {}.{} lacks {}".format(*nodes[node][0], what) for node, what in lacking.items()}


@lru_cache(maxsize=1)
def _query(settings: Settings, node: str, _installed_at: int) -> bytes:
    from quorate.base.process.commands import CommandError
    from quorate.guests.core.errors import GuestError
    from quorate.guests.qemu.host.installed import qemu_version
    from quorate.node.host import Host

    host = Host(settings=settings, node=node)
    with raising(ValueError, GuestError, CommandError):
        # Not the monitor: a machine needs executable memory, which pvestatd's sandbox denies
        listing = host.run([PROGRAM, "-cpu", "help"]).stdout.partition("\n\n")[0]
        models = re.findall(r"^(?:x86| ) (\S+)", listing, re.MULTILINE)
        return json.dumps({"version": qemu_version(host), "cpus": models}).encode() + b"\0"


@lru_cache(maxsize=16)
def _parse(value: bytes) -> tuple[tuple[int, int], frozenset[str]] | None:
    try:
        fields = json.loads(value.rstrip(b"\0"))
        return (int(fields["version"][0]), int(fields["version"][1])), frozenset(fields["cpus"])
    except (ValueError, TypeError, LookupError):
        return None
