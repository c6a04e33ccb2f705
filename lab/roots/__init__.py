"""Builds and caches the Debian roots, images and mirrors of nodes."""
