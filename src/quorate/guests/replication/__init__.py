"""Replication jobs: keep a copy of a guest's local volumes on another node."""
