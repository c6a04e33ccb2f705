"""The error of backups and restores, apart from all I/O so that pure modules can raise it."""


class BackupError(Exception):
    """A backup, restore or verification failed; the text says why and what to do."""
