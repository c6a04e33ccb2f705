"""Cleans up after a node was removed."""
