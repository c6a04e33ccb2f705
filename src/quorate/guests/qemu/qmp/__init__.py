"""Connections to QEMU's monitor."""
