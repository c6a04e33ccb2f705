"""A node's storages, physical disks and Ceph services."""
