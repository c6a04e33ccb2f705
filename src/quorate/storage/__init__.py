"""Storages and their volumes: drivers, transfers, replicas and physical disks."""
