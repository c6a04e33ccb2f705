"""Starts, watches and confines other processes."""
