"""Read options from QEMU's command line."""

from __future__ import annotations

from itertools import pairwise

from quorate.config.cpu_models import parse_cpu_models
from quorate.guests.qemu.hardware.context import NodeFacts
from quorate.guests.qemu.run.command import build

MODELS = "cpu-model: db\n\treported-model Haswell\n\tflags -hle;+aes\n\thidden 1\n\tphys-bits 39\n"


def command(conf, models=MODELS, **facts):
    given = {"kvm": True, "processors": 16, "path_of": str, **facts}
    return build(100, conf, NodeFacts(custom_cpu_models=lambda: parse_cpu_models(models), **given))


def values(conf, option, **facts):
    argv = command(conf, **facts).argv
    return [value for name, value in pairwise(argv) if name == option]
