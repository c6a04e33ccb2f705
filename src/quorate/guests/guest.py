"""The interface that every guest type offers to tasks, bulk actions and HA."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Literal, Protocol

from quorate.tasks import Steps

Action = Literal["start", "shutdown", "stop", "migrate"]


@dataclass(frozen=True, slots=True, kw_only=True)
class StartOptions:
    """Options for one start. ``machine`` and ``cpu`` override a VM's config."""

    skiplock: bool = False
    timeout: int | None = None
    machine: str | None = None
    cpu: str | None = None


@dataclass(frozen=True, kw_only=True)
class MigrationOptions:
    """What the caller of a migration requests. None means the default of datacenter.cfg."""

    target: str
    online: bool = False
    type: str | None = None
    network: str | None = None
    with_local_disks: bool = False
    mapping: Mapping[str, str] = field(default_factory=dict)
    force: bool = False
    bwlimit: float | None = None
    """KiB/s, 0 for none."""
    free: bool = False
    """The caller may exceed the limits of cluster and storages."""


class Guest(Protocol):
    """A guest on this node. The two state queries never block; call the other methods inside a task.

    Methods raise GuestError, except `migrate`, which raises MigrationError.
    """

    vmid: int
    kind: str
    """As in the vmlist: ``qemu`` or ``lxc``."""
    task_types: Mapping[Action, str]
    migration_steps: type[Steps]

    def is_running(self) -> bool:
        """Return whether the guest runs here, and no interrupted migration has to be resolved first."""

    def is_stopped(self) -> bool:
        """Return whether the guest has no process here, not even one left by a migration."""

    def start(self, options: StartOptions) -> None:
        """Start the guest; fail if it is running."""

    def ensure_running(self) -> None:
        """Get the guest running unattended, resolving what a crash or an interrupted migration left."""

    def shutdown(self, *, timeout: int | None, force: bool, skiplock: bool) -> None:
        """Shut the guest down. ``timeout``: None for its ``startup`` option; ``force``: then stop it."""

    def stop(self, *, timeout: int | None, skiplock: bool, owner: str | None) -> None:
        """Stop the guest at once. ``owner``: the node that has its config, if that is another one."""

    def ensure_stopped(self, *, timeout: int | None) -> None:
        """Shut the guest down regardless of locks and other tasks, and stop it after ``timeout`` seconds."""

    def migration_blockers(self, target: str, *, with_local_disks: bool) -> list[str]:
        """Return the reasons why a migration would be refused."""

    def relocation_blocker(self, target: str) -> str | None:
        """Return why the guest could not be moved even after a shutdown, if so."""

    def migrate(self, options: MigrationOptions) -> None:
        """Move the guest to another node."""
