"""Parses, checks and changes a VM's config."""
