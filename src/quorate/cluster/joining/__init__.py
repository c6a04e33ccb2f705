"""Joins this node to a cluster."""
