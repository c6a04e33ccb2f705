"""What every builder needs to know: the VM's config, its machine type and layout, and the node. Pure."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import field, replace
from enum import Enum
from typing import Final

from quorate.base.dataclass import dataclass
from quorate.base.errors import QuorateError
from quorate.config.cpu_models import CustomModel
from quorate.config.guest import is_true
from quorate.guests.qemu.config.drives import Drive, Nic, drive_of
from quorate.guests.qemu.disks.volume_access import AccessOf, plain_file
from quorate.guests.qemu.hardware.machine_type import MachineType, QemuVersion, Version
from quorate.guests.qemu.hardware.usage import Usage
from quorate.guests.qemu.passthrough.assignment import Assignment
from quorate.guests.qemu.run.paths import DIRECTORY
from quorate.schema.properties import properties

MAX_COUNT: Final = 1024
"""Of sockets, cores or vCPUs."""


class CommandLineError(ValueError, QuorateError):
    """The config cannot be run; the message names the option and says why."""


class Layout(Enum):
    """Which machine the guest sees. A process, and the state saved from it, never changes its layout."""

    STANDARD = "standard"
    """The same as on the original."""
    LEGACY = "legacy"
    """Exactly that of the first release, built by `legacy` alone."""
    LEGACY_BUSES = "legacy-buses"
    """The standard devices on the first release's PCI buses, for a VM that needs more than it offered."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeFacts:
    """What the command line needs to know of the node.

    ``path_of``: the path of a volume ID; ``machine``, ``cpu``: as the source of a migration runs it;
    ``supports_io_uring``: whether io_uring is a safe default for a volume ID; ``is_padded``: whether a
    storage has rounded up the size of an EFI disk; ``bridge_mtu``: the MTU of a bridge, if it exists;
    ``resumes``: the guest is already running, here or elsewhere, or is loaded from a saved state.
    """

    kvm: bool
    processors: int
    path_of: Callable[[str], str]
    vhost: bool = False
    aio: str = "io_uring"
    machine: str | None = None
    cpu: str | None = None
    supports_io_uring: Callable[[str], bool] = lambda _volume: True
    access_of: AccessOf = plain_file
    is_padded: Callable[[str], bool] = lambda _volume: False
    resumes: bool = False
    name: str = "localhost"
    qemu: QemuVersion = (7, 2, 0)
    bridge_mtu: Callable[[str], int | None] = lambda _bridge: None
    custom_cpu_models: Callable[[], Mapping[str, CustomModel]] = dict
    cpu_flags: Callable[[], frozenset[str]] = frozenset
    address_bits: Callable[[], int] = lambda: 40
    has_numa_node: Callable[[int], bool] = lambda _number: True
    has_huge_pages: Callable[[int], bool] = lambda _mib: True
    devices: Assignment = field(default_factory=Assignment)


@dataclass(frozen=True, slots=True, kw_only=True)
class Vm:
    """A VM as the builders see it; `command.describe` creates one.

    ``version`` is M and ``windows`` is W of the specification. Read the config through `conf` and `options`:
    what is never read is reported as without effect.
    """

    vmid: int
    node: NodeFacts
    machine: MachineType
    version: Version
    windows: int
    layout: Layout
    kvm: bool
    usage: Usage

    @property
    def conf(self) -> Mapping[str, str]:
        return self.usage.conf

    @property
    def q35(self) -> bool:
        return self.machine.q35

    @property
    def ostype(self) -> str | None:
        return self.conf.get("ostype")

    @property
    def ovmf(self) -> bool:
        return self.conf.get("bios") == "ovmf"

    def options(self, key: str, default_key: str = "") -> Mapping[str, str]:
        """Return the sub-keys of a property string; empty if the key is not set."""
        return self.usage.track(key, properties(self.conf.get(key, ""), default_key))

    def drive(self, key: str) -> Drive:
        """Return a drive of the config. Raises ValueError."""
        drive = drive_of(key, self.conf[key])
        return replace(drive, options=self.usage.track(key, drive.options))

    def nic(self, key: str) -> Nic:
        """Return a NIC of the config. Raises CommandLineError."""
        try:
            nic = Nic.parse(self.conf[key])
        except ValueError as err:
            raise CommandLineError(f"unable to parse value of '{key}' - {err}") from err
        return replace(nic, options=self.usage.track(key, nic.options))

    def flag(self, key: str, *, default: bool = False) -> bool:
        """Return a boolean option."""
        return is_true(self.conf[key]) if key in self.conf else default

    def count(self, key: str, default: int) -> int:
        """Return an option that counts CPUs. Raises CommandLineError."""
        text = self.conf.get(key, str(default))
        if not text.isdecimal() or not 1 <= int(text) <= MAX_COUNT:
            raise CommandLineError(f"'{key}': '{text}' is no number from 1 to {MAX_COUNT}")
        return int(text)

    def ignore(self, key: str, subkey: str | None, reason: str) -> None:
        """Report at the start and in ``qm showcmd`` that a setting has no effect, and why."""
        self.usage.ignore(key, subkey, reason)

    def runtime_file(self, suffix: str) -> str:
        """Return the path of one of the VM's sockets, or of its PID file."""
        return f"{DIRECTORY}/{self.vmid}.{suffix}"
