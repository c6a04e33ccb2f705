"""``virtual-guest/cpu-models.conf``: the custom CPU models of a cluster. Pure.

    cpu-model: NAME
            reported-model Haswell
            flags +aes;-hle

Values are validated where a VM uses them, like the VM's own.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.config.sections import SectionFile, section_grammar

PATH: Final = "virtual-guest/cpu-models.conf"
TYPE: Final = "cpu-model"
KEYS: Final = ("flags", "guest-phys-bits", "hidden", "hv-vendor-id", "level", "phys-bits", "reported-model")
_GRAMMAR: Final = section_grammar(KEYS)


@dataclass(frozen=True, slots=True)
class CustomModel:
    """``problems``: lines that were not understood. Ignoring one would silently give guests another CPU."""

    values: Mapping[str, str]
    problems: tuple[str, ...] = ()


def parse_cpu_models(text: str) -> dict[str, CustomModel]:
    """Return the models by name, without the prefix ``custom-``."""
    models = {}
    for section in SectionFile(text, _GRAMMAR):
        if section.type != TYPE:
            continue
        problems = [
            f"line {line.number}: '{line.text.strip()}' is not indented, or follows an empty line"
            for line in (*section.values.lines, *section.after)
            if not line.is_understood
        ]
        problems += [f"line {line.number}: '{line.key}' is given twice" for line in section.values.surplus()]
        values = {key: value or ("1" if key == "hidden" else "") for key, value in section.values.items()}
        models[section.name] = CustomModel(values, tuple(problems))
    return models
