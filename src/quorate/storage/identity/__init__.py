"""Verifies that a storage is the one that was configured, and moves it to another server."""
