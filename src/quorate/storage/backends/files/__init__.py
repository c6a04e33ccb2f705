"""Storages that are directories, local or on a file server."""
