"""Moves a running VM between the sites: its disks by runs, and its memory on a stream of its own."""
