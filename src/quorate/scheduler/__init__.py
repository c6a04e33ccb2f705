"""``pvescheduler``: starts backup and replication jobs when they are due."""
