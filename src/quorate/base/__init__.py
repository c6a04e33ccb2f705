"""Shared foundations: errors, settings, locks, atomic files and processes."""
