"""Our dataclass decorator gives the same classes as the standard one."""

import copy
import dataclasses
import inspect
import itertools
import pickle
from dataclasses import KW_ONLY, InitVar, field
from typing import ClassVar

import pytest

from quorate.base.dataclass import dataclass

NAMES = ("frozen", "slots", "kw_only", "order")
OPTIONS = [dict.fromkeys(names, True) for count in range(5) for names in itertools.combinations(NAMES, count)]


def define(decorate, standard):
    @decorate
    class Empty:
        pass

    @decorate
    class Single:
        a: int

    @decorate
    class Mixed:
        shared: ClassVar[int] = 7
        a: int
        early: int = field(default=2, kw_only=True, compare=False)
        secret: str = field(default="password", repr=False)
        items: list = field(default_factory=list, hash=False)
        _: KW_ONLY
        late: tuple = field(default_factory=tuple)

        def __post_init__(self):
            self.items.append(self.a)

    @decorate
    class NamesOfTheTemplate:
        a: int
        self: int = 1
        assign: int = 2
        new: tuple = field(default_factory=tuple)
        _0: int = 3

    @decorate
    class Child(Mixed):
        secret: str = "shown"
        more: int = 4

    @standard
    class StandardChild(Single):
        more: int = 4

    class PlainChild(Single):
        pass

    @decorate
    class OwnRepr:
        a: int

        def __repr__(self):
            return "hidden"

    return Empty, Single, Mixed, NamesOfTheTemplate, Child, StandardChild, PlainChild, OwnRepr


def outcome(call, *arguments, **keywords):
    try:
        return repr(call(*arguments, **keywords))
    except (TypeError, AttributeError) as err:
        return type(err), str(err)


def observe(cls):
    yield str(inspect.signature(cls)), cls.__match_args__, repr(cls.__dataclass_params__)
    yield [outcome(cls, *range(count)) for count in range(7)], outcome(cls, unknown=1)
    values = {"a": 1} if dataclasses.fields(cls) else {}
    one = cls(**values)
    yield repr(one), outcome(hash, one), outcome(vars, one), dataclasses.asdict(one)
    yield one == cls(**values), one == copy.deepcopy(one), one.__eq__(1), one.__reduce_ex__(4)[2]
    for name in (each.name for each in dataclasses.fields(cls)):
        yield one == cls(**{**values, name: []}), repr(dataclasses.replace(cls(**values), **{name: []}))
        other = cls(**values)
        yield outcome(setattr, other, name, other), repr(other), outcome(delattr, other, name)
    if not hasattr(cls, "__slots__"):  # with them, the standard class raises an accidental TypeError
        yield outcome(setattr, one, "unknown", 1), outcome(delattr, one, "unknown")


@pytest.mark.parametrize("options", OPTIONS, ids="-".join)
def test_classes_behave_like_standard_ones(options):
    standard = dataclasses.dataclass(**options)
    for ours, expected in zip(
        define(dataclass(**options), standard), define(standard, standard), strict=True
    ):
        assert list(observe(ours)) == list(observe(expected))


@dataclass(frozen=True, slots=True)
class Point:
    x: int
    y: int = 0


def test_frozen_instance_survives_pickle():
    assert pickle.loads(pickle.dumps(Point(1, 2))) == Point(1, 2)


@pytest.mark.parametrize(
    ("bases", "annotations", "defaults", "message"),
    [
        ((), {"a": int, "b": int}, {"a": 1}, "without a default follows"),
        ((), {"a": InitVar[int]}, {}, "use dataclasses.dataclass"),
        ((), {"a": int}, {"a": field(init=False)}, "use dataclasses.dataclass"),
        ((Point,), {}, {}, "cannot inherit non-frozen"),
    ],
)
def test_invalid_or_unsupported_class_is_refused(bases, annotations, defaults, message):
    with pytest.raises(TypeError, match=message):
        dataclass(type("Wrong", bases, {"__annotations__": annotations, **defaults}))
