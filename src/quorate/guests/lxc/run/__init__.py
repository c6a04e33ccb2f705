"""Starts, changes and stops a running container."""
