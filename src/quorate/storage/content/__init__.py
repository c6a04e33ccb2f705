"""Adds ISO images, templates and appliances to a storage."""
