"""Disks, file systems and storage servers for nodes."""
