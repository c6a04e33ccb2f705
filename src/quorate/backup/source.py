"""The interface between a backup run and a guest type.

The run selects guests, holds the locks, names, compresses, flushes and prunes the files. A `Source` gets its
guest into a consistent state and produces the uncompressed archive.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AbstractContextManager
from pathlib import Path
from typing import Literal, Protocol

from quorate.backup.errors import BackupError as BackupError
from quorate.base.dataclass import dataclass

Mode = Literal["snapshot", "suspend", "stop"]
SourcePhase = Literal["pre-stop", "pre-restart", "post-restart"]


class Log(Protocol):
    """Writes to the task's log and to the guest's. Pass the text without ``INFO:``."""

    def info(self, text: str) -> None: ...

    def warning(self, text: str) -> None: ...


class Sink(Protocol):
    """Takes the uncompressed archive."""

    def write(self, buffers: Sequence[bytes | bytearray | memoryview]) -> None:
        """Write all buffers to a pipe with ``writev``, within ``bwlimit``.

        Blocks while the target is slow. Raises BackupError if it fails or makes no progress.
        """


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceOptions:
    mode: Mode = "snapshot"
    """As requested; `Source.prepare` returns the effective one."""
    stop_timeout: int = 600
    """Seconds that a guest gets to shut down."""
    bwlimit: int = 0
    """KiB/s, 0 for none. The sink applies it; a source needs it only for copies of its own."""
    fleecing_storage: str | None = None
    exclude_paths: tuple[str, ...] = ()
    standard_excludes: bool = False
    ionice: tuple[str, ...] = ()
    """Precedes commands that read the guest's data; never one that starts the guest."""


@dataclass(frozen=True, slots=True)
class VolumeChoice:
    """Whether a backup includes a guest's volume, and why."""

    key: str
    volume: str
    included: bool
    reason: str


class Session(Protocol):
    """The backup of one guest within a run."""

    @property
    def options(self) -> SourceOptions: ...

    @property
    def log(self) -> Log: ...

    @property
    def work_dir(self) -> Path:
        """An empty directory in ``tmpdir`` or on the target, which the run removes. Created on first use."""

    def hook(self, phase: SourcePhase) -> None:
        """Run the hook script, if any. Raises BackupError, but only warns once the archive is complete."""

    def archive(self) -> AbstractContextManager[Sink]:
        """Open the archive; call it exactly once.

        Leaving the block normally declares the data complete: the file is flushed and renamed, and the hook
        ``backup-end`` runs. After an exception the partial file is removed.
        """


class Source(Protocol):
    """A guest of this node, created as ``Source(host, vmid)``.

    The run calls `recover`, `prepare` and `save` with ``lock: backup`` set, so pass ``skiplock``. Methods
    raise BackupError, or the errors of guests, storages and commands.
    """

    extension: str
    """``vma`` or ``tar``."""

    def prepare(self, options: SourceOptions, log: Log) -> Mode:
        """Check the guest, log its status, name and volumes, and return the effective mode.

        Changes nothing. The run has already refused ``stop`` for a guest that HA keeps started.
        """

    def save(self, session: Session) -> None:
        """Write the archive, and restore the guest's run state however that ends."""

    def recover(self, log: Log) -> None:
        """Undo what a killed `save` left: thaw, resume, detach, unmount. Idempotent, and quick if clean.

        Runs in another process after a worker was killed, and before each backup.
        """
