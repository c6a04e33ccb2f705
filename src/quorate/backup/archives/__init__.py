"""Writes, reads and prunes archives."""
