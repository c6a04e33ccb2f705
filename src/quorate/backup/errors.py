"""The error of backups and restores, separate from all I/O so that pure modules can raise it."""

from quorate.base.errors import QuorateError


class BackupError(QuorateError):
    """A backup, restore or verification failed; the text says why and what to do."""
