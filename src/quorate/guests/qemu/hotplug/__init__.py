"""Applies config changes to a running VM, and keeps its config and its QEMU in agreement."""
