"""The storage types ``rbd`` and ``cephfs``."""
