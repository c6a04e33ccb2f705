"""Shared parts of pmxcfs: event loop, logging and wire formats."""
