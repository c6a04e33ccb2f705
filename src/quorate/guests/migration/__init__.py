"""Migrates a guest to another node, online or offline."""
