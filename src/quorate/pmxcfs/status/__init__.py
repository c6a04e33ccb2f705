"""Cluster status: key-value store, membership and cluster log."""
