"""``/cluster/ha``."""
