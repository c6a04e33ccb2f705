"""Replication of containers on directories and LVM-thin. It shares the protocol and journal of `bitmaps`."""
