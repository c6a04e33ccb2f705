"""Snapshots and hibernation, with a VM's saved RAM."""
