"""The replicated cluster file system mounted at ``/etc/pve``."""
