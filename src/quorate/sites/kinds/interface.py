"""The interface that a guest type offers to the sites. The methods about options do no I/O."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Final, Protocol

from quorate.base.dataclass import dataclass
from quorate.config.guest import GuestFile
from quorate.config.keyvalue import KeyValues
from quorate.guests.core.config.store import ConfigStore
from quorate.guests.replication.bitmaps.sender import Source
from quorate.guests.replication.container.target import ContainerReplica
from quorate.node.host import Host
from quorate.storage.driver import Driver
from quorate.storage.names import VolumeName
from quorate.storage.replicas.record import States

COMMON_KEYS: Final = (
    r"cpuunits|description|memory|nameserver|net\d+|onboot|protection|searchdomain|startup|tags"
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Reading:
    """How a run reads a guest. ``select`` returns the ``volumes`` for a config."""

    vmid: int
    volumes: tuple[str, ...]
    select: Callable[[GuestFile], tuple[str, ...]]
    target_states: Callable[[], Mapping[str, States]] | None
    """None if the run reads more than the changes since one of them."""
    distrusts: bool
    """Find the changes by content where that is possible without the other site."""
    is_paused: bool
    """The caller keeps the guest from running."""
    log: Callable[[str], None]
    progress: Callable[[int], None]
    note_freeze: Callable[[float], None]


class GuestKind(Protocol):
    disk_keys: Collection[str]
    required_keys: Collection[str]
    disk_label: str
    has_bitmaps: bool
    moves_live: bool
    """A running guest can move with its memory."""
    leaves_paths_out: bool
    """A path of the node among its disks stays behind, instead of being refused."""

    def options(self, section: KeyValues) -> dict[str, str]: ...

    def set_option(self, section: KeyValues, key: str, value: str | None) -> None: ...

    def portable(self, key: str, value: str) -> str | None:
        """Return the value that the other site gets; None if the option stays behind."""

    def further_dropped(self, section: KeyValues) -> list[str]:
        """List what stays behind besides the options that are not `portable`."""

    def is_valid(self, key: str, value: str) -> bool: ...

    def is_privileged(self, options: Mapping[str, str]) -> bool: ...

    def can_read(self, driver: Driver, volume: VolumeName) -> bool:
        """Return whether a run can hold the volume at one moment. No I/O."""

    def format_on(self, driver: Driver, key: str, size: int) -> str | None:
        """Return the format of a standby's disk on a storage; None if that cannot hold it. No I/O."""

    def provide(self, host: Host, file: GuestFile, volids: Collection[str]) -> None:
        """Before a run, create or grow those of the selected volumes that only stand for the guest's."""

    def are_current(self, host: Host, vmid: int, volids: Collection[str], state: str) -> bool:
        """Return False if what such a volume stands for may have changed since it got the state."""

    def prepare_copies(self, host: Host, vmid: int, volids: Collection[str]) -> None:
        """Prepare volumes that were copied from the other site for their first use here. Repeatable."""

    def reclaim(self, config: ConfigStore) -> None:
        """When a guest returns, give it the volumes back for which those have stood. Repeatable."""

    def source(self, host: Host, reading: Reading) -> Source: ...

    def origins(self, host: Host, vmid: int) -> Mapping[str, str]:
        """See `sender.replicate`."""

    def replica(self, host: Host, vmid: int) -> ContainerReplica | None:
        """Return the receiver's further steps, if the type has any."""

    def stop_tracking(self, host: Host, vmid: int, volids: Collection[str]) -> None:
        """Delete what the runs to a site keep on this node."""
