"""Parses, checks and changes a container's config, and generates LXC's from it."""
