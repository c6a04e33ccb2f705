"""The records of planned work on nodes: drains and rolling updates."""
