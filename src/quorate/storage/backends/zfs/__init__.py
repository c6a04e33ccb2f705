"""The storage type ``zfspool``."""
