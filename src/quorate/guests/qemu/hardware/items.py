"""Parts of a QEMU command line as data, which renders both to arguments and to QMP. Pure.

Property values are unescaped; rendering doubles their commas. A value of None leaves the property out.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import field

from quorate.base.dataclass import dataclass
from quorate.guests.qemu.disks.volume_access import escaped

Value = str | int | bool | None
Properties = Mapping[str, Value]


@dataclass(frozen=True, slots=True)
class Option:
    """Any other option, such as ``Option("-m", "512")``. The caller escapes the value."""

    name: str
    value: str | None = None

    def argv(self) -> list[str]:
        return [self.name] if self.value is None else [self.name, self.value]


@dataclass(frozen=True, slots=True)
class MachineProperty:
    """A property of the one ``-machine`` option."""

    name: str
    value: Value


@dataclass(frozen=True, slots=True)
class _Typed:
    driver: str
    properties: Properties = field(default_factory=dict)

    @property
    def id(self) -> str | None:
        name = self.properties.get("id")
        return None if name is None else str(name)

    def _text(self) -> str:
        return ",".join([escaped(self.driver), *rendered(self.properties)])

    def _arguments(self, type_key: str) -> dict[str, object]:
        return {type_key: self.driver} | {k: v for k, v in self.properties.items() if v is not None}


class Device(_Typed):
    """``-device``, or ``device_add``."""

    def argv(self) -> list[str]:
        return ["-device", self._text()]

    def qmp_arguments(self) -> dict[str, object]:
        return self._arguments("driver")


class Object(_Typed):
    """``-object``, or ``object-add``."""

    def argv(self) -> list[str]:
        return ["-object", self._text()]

    def qmp_arguments(self) -> dict[str, object]:
        return self._arguments("qom-type")


class Netdev(_Typed):
    """``-netdev``, or ``netdev_add``."""

    def argv(self) -> list[str]:
        return ["-netdev", f"type={self._text()}"]

    def qmp_arguments(self) -> dict[str, object]:
        return self._arguments("type")


class Chardev(_Typed):
    """``-chardev``, or the human monitor's ``chardev-add``."""

    def argv(self) -> list[str]:
        return ["-chardev", self._text()]


@dataclass(frozen=True, slots=True)
class BlockBackend:
    """``-drive``, or the human monitor's ``drive_add``. ``options`` is escaped and includes the ID."""

    id: str
    options: str

    def argv(self) -> list[str]:
        return ["-drive", self.options]


Item = Option | MachineProperty | Device | Object | Netdev | Chardev | BlockBackend


def arguments(items: Iterable[Item]) -> Iterator[str]:
    """Yield the items' arguments. Machine properties are merged into one option at the end."""
    machine: dict[str, Value] = {}
    for item in items:
        if isinstance(item, MachineProperty):
            machine[item.name] = item.value
        else:
            yield from item.argv()
    if machine:
        yield from ("-machine", ",".join(rendered(machine)))


def rendered(properties: Properties) -> list[str]:
    """Return ``key=value`` for each property that has a value."""
    return [
        f"{key}={('on' if value else 'off') if isinstance(value, bool) else escaped(str(value))}"
        for key, value in properties.items()
        if value is not None
    ]
