"""Checks of block storage."""
