"""FUSE operations, write-back and kernel cache invalidation."""
