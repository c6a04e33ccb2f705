"""Restore tests: a backup is restored as a temporary guest, started in isolation, and removed."""
