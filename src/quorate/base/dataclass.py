"""A `dataclasses.dataclass` that defines a class about five times as fast.

The standard decorator compiles six methods for each frozen class, which was a third of the time to load a
daemon. Here it only collects the fields, and all classes share the code of their methods. The result is a
normal dataclass for `fields`, `replace`, pickle and subclasses. Modules for mypyc need the standard one.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Sequence
from dataclasses import MISSING, Field, FrozenInstanceError
from functools import cache, partial
from operator import attrgetter
from reprlib import recursive_repr
from types import CodeType, FunctionType
from typing import TYPE_CHECKING, Any, Final

__all__ = ["dataclass"]

_OPTIONS: Final = frozenset({"frozen", "slots", "kw_only"})
_METHODS: Final = frozenset(
    f"__{name}__" for name in ("init", "repr", "eq", "hash", "setattr", "delattr", "getstate", "setstate")
)


def _dataclass(cls: Any = None, /, **options: bool) -> Any:
    """Raises TypeError for an `InitVar` or a field with ``init=False``."""
    if cls is None:
        return partial(_dataclass, **options)
    if options.keys() - _OPTIONS or vars(cls).keys() & _METHODS:
        return dataclasses.dataclass(**options)(cls)
    frozen = options.get("frozen", False)
    if not dataclasses.is_dataclass(cls):  # a subclass must be checked against its bases
        options["frozen"] = False
    return _define(cls, options, frozen)


if TYPE_CHECKING:
    from dataclasses import dataclass
else:
    dataclass = _dataclass


def _define(cls: Any, options: dict[str, bool], frozen: bool) -> Any:
    cls.__doc__ = cls.__doc__ or cls.__name__  # the default, its signature, is slow to compute
    cls = dataclasses.dataclass(init=False, repr=False, eq=False, **options)(cls)
    fields = dataclasses.fields(cls)
    if any(not each.init or "InitVar" in str(each.type) for each in cls.__dataclass_fields__.values()):
        raise TypeError(f"{cls.__name__} has an InitVar or a field without init: use dataclasses.dataclass")
    cls.__init__ = _build_init(cls, fields, frozen)
    _add_value_methods(cls, fields, frozen)
    if frozen:
        _freeze(cls, [each.name for each in fields], options.get("slots", False))
    declared = cls.__dataclass_params__  # read for subclasses, and by pprint and pytest
    declared.init, declared.repr, declared.eq, declared.frozen = True, True, True, frozen
    return cls


class _Factory:
    """The default of a parameter whose field has a ``default_factory``."""

    def __repr__(self) -> str:
        return "<factory>"


_FACTORY: Final = _Factory()


def _build_init(cls: type, fields: Sequence[Field[Any]], frozen: bool) -> FunctionType:
    """Copy the template for such fields, with their names in place of ``_0``, ``_1`` and so on."""
    positional = [each.name for each in fields if not each.kw_only]
    keywords = [each.name for each in fields if each.kw_only]
    parameters = positional + keywords
    factories = {each.name: each.default_factory for each in fields if each.default_factory is not MISSING}
    defaults = {each.name: each.default for each in fields if each.default is not MISSING}
    defaults |= dict.fromkeys(factories, _FACTORY)
    if (optional := [name in defaults for name in positional]) != sorted(optional):
        raise TypeError(f"{cls.__name__}: a field without a default follows one with a default")

    shape = tuple((parameters.index(each.name), each.name in factories) for each in fields)
    template = _init_template(shape, frozen, hasattr(cls, "__post_init__"))
    names = {f"_{position}": name for position, name in enumerate(parameters)}
    code = template.replace(
        co_argcount=1 + len(positional),
        co_kwonlyargcount=len(keywords),
        co_varnames=("__dataclass_self__" if "self" in parameters else "self", *parameters),
        co_names=tuple(names.get(name, name) for name in template.co_names),
        co_consts=tuple(names.get(constant, constant) for constant in template.co_consts),
        co_qualname=f"{cls.__qualname__}.__init__",
    )
    scope = {"__name__": cls.__module__, "assign": object.__setattr__, "new": factories, "FACTORY": _FACTORY}
    init = FunctionType(code, scope)
    init.__defaults__ = tuple(defaults[name] for name in positional if name in defaults)
    init.__kwdefaults__ = {name: defaults[name] for name in keywords if name in defaults}
    init.__annotations__ = {**{each.name: each.type for each in fields}, "return": None}
    return init


@cache
def _init_template(shape: tuple[tuple[int, bool], ...], frozen: bool, post_init: bool) -> CodeType:
    """``shape``: for each field, the position of its parameter and whether it has a factory."""
    lines = [f"def __init__(self, {', '.join(f'_{position}' for position in range(len(shape)))}):"]
    for position, has_factory in shape:
        name = f"_{position}"
        value = f"new['{name}']() if {name} is FACTORY else {name}" if has_factory else name
        lines.append(f"assign(self, '{name}', {value})" if frozen else f"self.{name} = {value}")
    lines.append("self.__post_init__()" if post_init else "pass")
    module = compile("\n ".join(lines), "<dataclass>", "exec")
    return next(constant for constant in module.co_consts if isinstance(constant, CodeType))


def _add_value_methods(cls: Any, fields: Sequence[Field[Any]], frozen: bool) -> None:
    shown = [each.name for each in fields if each.repr]
    compared = _tuple_getter([each.name for each in fields if each.compare])
    hashed = _tuple_getter(
        [each.name for each in fields if each.hash or (each.hash is None and each.compare)]
    )

    def represent(self: object) -> str:
        values = ", ".join(f"{name}={getattr(self, name)!r}" for name in shown)
        return f"{self.__class__.__qualname__}({values})"

    def equals(self: object, other: object) -> Any:
        return compared(self) == compared(other) if other.__class__ is self.__class__ else NotImplemented

    cls.__repr__, cls.__eq__ = recursive_repr()(represent), equals
    cls.__hash__ = (lambda self: hash(hashed(self))) if frozen else None


def _tuple_getter(names: Sequence[str]) -> Callable[[object], tuple[object, ...]]:
    match names:
        case []:
            return lambda _: ()
        case [name]:
            return lambda instance: (getattr(instance, name),)
    return attrgetter(*names)


def _freeze(cls: Any, names: Sequence[str], slots: bool) -> None:
    def assign(self: Any, name: str, value: object) -> None:
        if type(self) is cls or name in names:
            raise FrozenInstanceError(f"cannot assign to field {name!r}")
        super(cls, self).__setattr__(name, value)

    def delete(self: Any, name: str) -> None:
        if type(self) is cls or name in names:
            raise FrozenInstanceError(f"cannot delete field {name!r}")
        super(cls, self).__delattr__(name)

    cls.__setattr__, cls.__delattr__ = assign, delete
    if slots:  # pickle and copy would assign to them
        cls.__getstate__, cls.__setstate__ = _get_state, _set_state


def _get_state(self: Any) -> list[object]:
    return [getattr(self, each.name) for each in dataclasses.fields(self)]


def _set_state(self: Any, state: list[object]) -> None:
    for each, value in zip(dataclasses.fields(self), state, strict=False):
        object.__setattr__(self, each.name, value)
