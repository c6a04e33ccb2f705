"""Starts, watches and stops a VM's QEMU process."""
