"""The replication service: one child of ``pvescheduler`` that runs all jobs of the node."""
