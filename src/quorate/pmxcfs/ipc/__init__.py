"""The libqb-compatible IPC service ``pve2``."""
