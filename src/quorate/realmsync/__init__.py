"""Syncing a directory's users and groups into the cluster: the task, and the jobs that schedule it."""
