"""The files in ``/etc/pve/ha``."""
