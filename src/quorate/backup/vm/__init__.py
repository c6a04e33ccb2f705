"""Backs up and restores VMs."""
