"""Runs commands in forks of a process that has their modules loaded (decision 122)."""
