"""The storage type ``btrfs``."""
