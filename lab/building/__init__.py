"""Builds the product: its compiled modules, web interface and Debian package."""
