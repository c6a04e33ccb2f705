"""A point-in-time view of a VM's disks, for backup and replication. The entry point is `view.open_view`."""
