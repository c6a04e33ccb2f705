"""Backs up and restores containers."""
