"""Persistence: SQLite database, journal, repair and restore."""
