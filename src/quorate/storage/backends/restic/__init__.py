"""Backup storages that are restic repositories."""
