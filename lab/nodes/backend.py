"""The interface between a node and what runs it: namespaces, an emulated machine or User-Mode Linux."""

from __future__ import annotations

import json
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import ClassVar

from lab.nodes.hardware import Hardware
from lab.record import Record
from lab.storage.disk import MOUNTPOINT, disk_of

BINDS_FILE = "binds.json"
"""In a lab's directory, what all nodes see read-only: {machine's directory: node's path}."""
SHARES_FILE = "shares.json"
"""In a node's directory, what that node can also write: {machine's directory: node's path}."""


class Backend(ABC):
    """Boots one node and runs commands in it. All state is on disk, so any process can create an instance.

    ``init`` is the machine's pid of the node's first process: killing it is a power cut.
    ``command`` is the unique name of a command's cgroup in the node.
    """

    slowness: ClassVar[int]
    """Factor for timeouts, which are written for nodes in namespaces."""
    token: ClassVar[int | None] = None
    """The Corosync token timeout (ms) that such nodes need; None if any will do."""
    spare_disk: ClassVar[str | None] = None
    """The node's empty block device."""
    has_own_kernel: ClassVar[bool] = True
    """A node without one gets a stand-in for the watchdog."""

    def __init__(self, record: Record, node: str) -> None:
        self.record = record
        self.node = node
        self.dir = record.node_dir(node)
        self.cgroup = record.cgroup / node

    @classmethod
    @abstractmethod
    def check(cls, hardware: Hardware) -> None:
        """Raise LabError if the backend cannot provide this hardware."""

    @abstractmethod
    def install(self) -> None:
        """Build or fetch what a new node needs, showing progress. Called once, before its first boot."""

    @abstractmethod
    def prepare_boot(self) -> list[str]:
        """Return the command that runs the node for one boot; its first child is ``init``.

        The node's network namespace has just been connected to the switch.
        """

    @abstractmethod
    def finish_boot(self, status: int, console: str) -> bool:
        """Clean up after that command exited with this status and output; return True to boot again."""

    @abstractmethod
    def request_power_off(self, init: int) -> None:
        """Ask the node's systemd to shut down, without waiting for it."""

    @abstractmethod
    def command_argv(
        self, init: int, command: str, argv: Sequence[str], env: Mapping[str, str], *, terminal: bool = False
    ) -> list[str]:
        """Return the command line that runs ``argv`` in the node; ``terminal`` gives it one of its own."""

    @abstractmethod
    def signal_command(self, command: str, number: int) -> None:
        """Send a signal to every process of a command."""

    @abstractmethod
    def release_command(self, command: str) -> None:
        """Remove the cgroup of a finished command, unless it left a daemon behind."""

    @abstractmethod
    def mount(self, init: int, directory: Path, place: str) -> None:
        """Mount a directory of the machine, writable, at an existing path of the running node."""

    @abstractmethod
    def journal_directory(self) -> AbstractContextManager[Path]:
        """Provide the journal files of a node that is off or frozen."""

    @property
    def root(self) -> Path:
        """The Debian root that the node starts from."""
        return Path(self.record.roots.get(self.node, self.record.base))

    def read_only_mounts(self) -> dict[Path, str]:
        binds = json.loads((self.record.dir / BINDS_FILE).read_text())
        return {Path(source): target for source, target in binds.items()}

    def writable_mounts(self) -> dict[Path, str]:
        mounts = {Path(source): target for source, target in read_shares(self.dir).items()}
        if disk := disk_of(self.dir):
            mounts[disk] = MOUNTPOINT
        return mounts


def read_shares(node_dir: Path) -> dict[str, str]:
    try:
        shares: dict[str, str] = json.loads((node_dir / SHARES_FILE).read_text())
    except FileNotFoundError:
        return {}
    return shares
