"""The storage type ``iscsi``."""
