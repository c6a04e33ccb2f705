"""Backups of guests: the run, its files, retention, jobs, and one source per guest type."""
