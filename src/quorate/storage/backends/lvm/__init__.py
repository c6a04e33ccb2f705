"""The storage types ``lvm`` and ``lvmthin``."""
