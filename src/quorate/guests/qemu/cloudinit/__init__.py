"""Generates a VM's cloud-init data, and the drive that holds it."""
