"""``/cluster/history``."""
