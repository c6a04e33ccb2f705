"""Record the public functions, classes and methods of the importable ``quorate`` for ``test_names.py``.

At a release: ``python tests/unit/released/record.py > tests/vectors/released/COMMIT/python-names.json``.
"""

import enum
import importlib
import inspect
import json
import pkgutil

import quorate

INTERNAL = ("api", "console", "pmxcfs", "released", "statd", "supervisor")
"""The internals of the daemons, which are not offered to other programs."""


def main():
    names = [module.name for module in pkgutil.walk_packages(quorate.__path__, "quorate.")]
    offered = [name for name in sorted(names) if name.split(".")[1] not in INTERNAL]
    lines = (f" {json.dumps(name)}: {json.dumps(record_module(name), sort_keys=True)}" for name in offered)
    print("{\n" + ",\n".join(lines) + "\n}")


def record_module(module):
    return {
        name: record_class(value) if inspect.isclass(value) else record_signature(value)
        for name, value in vars(importlib.import_module(module)).items()
        if not name.startswith("_") and callable(value) and getattr(value, "__module__", None) == module
    }


def record_class(cls):
    if issubclass(cls, enum.Enum):
        return {"members": list(cls.__members__)}
    members = {"": record_signature(cls)}
    declared = [name for base in cls.__mro__ if base.__module__.startswith("quorate.") for name in vars(base)]
    for name in (*getattr(cls, "__dataclass_fields__", ()), *declared):
        if not name.startswith("_"):
            value = getattr(cls, name, None)
            bound = inspect.isfunction(inspect.getattr_static(cls, name, None))
            members[name] = record_signature(value, skip=bound) if inspect.isroutine(value) else None
    return members


def record_signature(function, skip=0):
    """Return the parameters as text: ``=`` after optional ones, ``*`` before keyword-only ones."""
    try:
        parameters = list(inspect.signature(function).parameters.values())[skip:]
    except (TypeError, ValueError):
        return None
    parts = []
    for parameter in parameters:
        if parameter.kind is parameter.KEYWORD_ONLY and not any(part.startswith("*") for part in parts):
            parts.append("*")
        prefix = {parameter.VAR_POSITIONAL: "*", parameter.VAR_KEYWORD: "**"}.get(parameter.kind, "")
        parts.append(prefix + parameter.name + ("" if parameter.default is parameter.empty else "="))
    return " ".join(parts)


if __name__ == "__main__":
    main()
