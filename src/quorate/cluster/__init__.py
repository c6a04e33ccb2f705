"""Cluster management: creation, membership, links, keys and quorum."""
