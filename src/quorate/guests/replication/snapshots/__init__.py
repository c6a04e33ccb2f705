"""Replication by storage snapshots, for ZFS and btrfs."""
