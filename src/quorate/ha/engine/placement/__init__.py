"""Decides on which node a service runs."""
