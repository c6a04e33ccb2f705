"""Migrates one guest to another cluster, over a pairing that lasts only for that migration."""
