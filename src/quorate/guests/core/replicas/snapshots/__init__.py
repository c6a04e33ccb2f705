"""This node's replicas on ZFS and btrfs: receiving them, and recovery after an interrupted run."""
