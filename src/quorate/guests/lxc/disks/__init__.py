"""A container's volumes: allocation, mounts, copies and snapshots."""
