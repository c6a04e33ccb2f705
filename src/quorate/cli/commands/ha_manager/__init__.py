"""``ha-manager``."""
