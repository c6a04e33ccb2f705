"""Incremental backups in restic repositories."""
