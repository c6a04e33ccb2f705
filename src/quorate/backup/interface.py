"""What callers know of a backup and of the place that keeps it: archives, restic and a Backup Server alike.

Methods raise BackupError or StorageError. `stores` opens them.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, NamedTuple, Protocol, runtime_checkable

if TYPE_CHECKING:
    from quorate.backup.archives.directory import Listing
    from quorate.backup.archives.origin import Stamp, Store
    from quorate.backup.archives.retention import Retention
    from quorate.backup.container.tools import Tree
    from quorate.backup.files.browser import Browser
    from quorate.backup.vm.volume_writer import Write
    from quorate.backup.vma.layout import Header
    from quorate.guests.lxc.jail.unpack import Destination
    from quorate.guests.qemu.disk_view.disk import Disk
    from quorate.guests.qemu.disk_view.view import View
    from quorate.node.host import Host
    from quorate.storage.archive_names import ArchiveName


class SavedVm(Protocol):
    header: Header

    def write_disks(self, writers: Mapping[int, Write], bwlimit: int) -> None:
        """Pass all data to the writer of its device, or raise. ``bwlimit``: KiB/s."""


class SavedContainer(Protocol):
    name: str
    config: bytes
    firewall: bytes

    def unpack(self, target: Destination, bwlimit: int, *, ignore_errors: bool) -> None: ...


class Backup(Protocol):
    """One guest's backup. As a text, it is its path or volume ID."""

    @property
    def name(self) -> str: ...

    @property
    def store(self) -> Store: ...

    def read_config(self) -> bytes: ...

    def verify(self, say: Callable[[str], None], bwlimit: int) -> None:
        """Check all its data. Raises DamagedArchiveError."""

    def uncached(self) -> Backup:
        """Return it as a new host would read it."""

    def data_size(self, host: Host) -> int:
        """Return about how many bytes a restore writes, at most."""

    def open_vm(self, host: Host) -> AbstractContextManager[SavedVm]: ...

    def open_container(self, host: Host) -> AbstractContextManager[SavedContainer]: ...

    def browser(self) -> Browser:
        """Return its single files."""


class ConfigDump(NamedTuple):
    """A saved cluster configuration."""

    cluster: str
    node: str
    time: int
    name: str
    read: Callable[[], bytes]
    """Raises BackupError if it is damaged."""


class Repository(Protocol):
    """A storage that holds only backups, which have no path."""

    storage: str
    kind: str
    """The storage's type."""

    def label(self, name: str) -> str: ...

    def listing(self, kind: str | None = None, vmid: int | None = None) -> Listing:
        """List the complete backups. Those that are known to be damaged are marked, or left out."""

    def creation_time(self, archive: ArchiveName) -> int: ...

    def prune(
        self, listing: Listing, retention: Retention, log: Callable[[str], None], spare: str = ""
    ) -> int: ...

    def stamps(self, names: Iterable[str]) -> dict[str, Stamp | None]: ...

    def open(self, name: str) -> Backup:
        """Raises VolumeMissingError."""

    def start_times(self) -> Mapping[ArchiveName, int]:
        """Return the exact time of each backup in `listing`, whatever time zone named it."""

    def config_dumps(self) -> Iterable[ConfigDump]: ...

    def omissions(self) -> Iterable[str]:
        """Say what the listing leaves out that may be a usable backup."""


class VmWriter(Protocol):
    def before_cut(self, view: View, conf: Mapping[str, str], keys: Collection[str]) -> None: ...

    def write(self, configs: Mapping[str, bytes], disks: Mapping[str, Disk]) -> None: ...

    def finish(self) -> None:
        """Once the view is closed: declare the backup complete, and run the hook ``backup-end``."""


@runtime_checkable
class RepositorySession(Protocol):
    """What a `source.Session` has, in place of ``archive``, if its target is a `Repository`."""

    def vm_writer(self) -> VmWriter: ...

    def save_container(self, config: bytes, firewall: bytes, tree: Tree) -> None:
        """Save it, declare the backup complete, and run the hook ``backup-end``."""
